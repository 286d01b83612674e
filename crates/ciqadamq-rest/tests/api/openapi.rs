//! The document and the page.

use serde_json::json;

use crate::support::{TOKEN, start};

/// Every path of the API and its methods.
pub const PATHS: &[(&str, &[&str])] = &[
    ("/api/v1/users", &["get", "post"]),
    ("/api/v1/users/{username}", &["delete", "get", "patch"]),
    ("/api/v1/sessions", &["get"]),
    ("/api/v1/sessions/{clientid}", &["delete", "get"]),
    ("/api/v1/sessions/{clientid}/messages", &["delete", "get"]),
    ("/api/v1/users/{username}/failed-logins", &["get"]),
    ("/api/v1/users/{username}/groups", &["get"]),
    ("/api/v1/userids/{userid}", &["delete", "get", "patch"]),
    ("/api/v1/userids/{userid}/logout", &["delete", "post"]),
    ("/api/v1/userids/{userid}/groups", &["get"]),
    ("/api/v1/userids/{userid}/logins", &["get"]),
    ("/api/v1/bans", &["get"]),
    ("/api/v1/presence", &["post"]),
    ("/api/v1/groups", &["get"]),
    ("/api/v1/groups/{group}", &["delete", "get", "put"]),
    ("/api/v1/groups/{group}/failed", &["delete", "get"]),
    ("/api/v1/groups/{group}/failed/retry", &["post"]),
    ("/api/v1/groups/{group}/lanes", &["delete", "get"]),
    ("/api/v1/groups/{group}/lanes/resume", &["post"]),
    ("/api/v1/groups/{group}/messages", &["delete", "get"]),
    ("/api/v1/stuck-devices", &["get"]),
    ("/api/v1/problems", &["get"]),
    ("/api/v1/store", &["get"]),
    ("/api/v1/delayed", &["get"]),
    ("/api/v1/delayed/{id}", &["delete"]),
    ("/api/v1/queues", &["get"]),
    ("/api/v1/queues/{name}", &["delete", "get"]),
    ("/api/v1/queues/{name}/messages", &["delete", "get"]),
    ("/api/v1/exchanges", &["get"]),
    ("/api/v1/exchanges/{name}", &["delete", "get"]),
    ("/api/v1/stats/history", &["get"]),
    ("/api/v1/trace", &["get"]),
    ("/api/v1/publish", &["post"]),
    ("/api/v1/retained", &["get"]),
    ("/api/v1/retained/{topic}", &["delete", "get"]),
    ("/api/v1/stats", &["get"]),
    ("/api/v1/token", &["get"]),
    ("/api/v1/acl/check", &["post"]),
    ("/api/v1/import/rabbitmq", &["post"]),
    ("/api/v1/cluster", &["get"]),
    ("/api/v1/cluster/members", &["post"]),
    ("/api/v1/cluster/members/{id}", &["delete"]),
    ("/api/v1/openapi.json", &["get"]),
    ("/health", &["get"]),
    ("/ready", &["get"]),
    ("/metrics", &["get"]),
    ("/docs", &["get"]),
    ("/internal/users-full", &["get"]),
    ("/internal/replicate", &["post"]),
    ("/internal/v1/{service}", &["post"]),
];

#[tokio::test(flavor = "multi_thread")]
async fn the_document_describes_every_route_with_its_credential_and_the_error_shape() {
    let api = start().await;
    let (status, doc) = api.get("/api/v1/openapi.json").await;
    assert_eq!(status, 200);
    let described: Vec<&String> = doc["paths"].as_object().unwrap().keys().collect();
    assert_eq!(described.len(), PATHS.len(), "{described:?}");
    for (path, methods) in PATHS {
        let mut found: Vec<&str> = doc["paths"][path].as_object().unwrap().keys().map(String::as_str).collect();
        found.sort_unstable();
        assert_eq!(found, *methods, "{path}");
        for method in *methods {
            let operation = &doc["paths"][path][method];
            // The end-to-end tests compare the narrower tokens with what the node allows.
            let mut security = operation["security"].clone();
            if let Some(tokens) = security.as_array_mut() {
                tokens.retain(|token| token.get("read_only_token").or(token.get("named_token")).is_none());
            }
            let security = security.to_string();
            let content = operation["requestBody"]["content"].as_object();
            let has_schema = content.is_some_and(|types| types.values().any(|body| body["schema"].is_object()));
            let is_action = ["/logout", "/retry", "/resume"].iter().any(|action| path.ends_with(action));
            let takes_body = ["post", "put", "patch"].contains(method) && !is_action;
            assert_eq!(has_schema, takes_body, "{method} {path}");
            if let Some(body) = content.and_then(|types| types.get("application/json")) {
                // A body that may be left out is described as `null` or its schema.
                let reference = body.pointer("/schema/$ref").or_else(|| body.pointer("/schema/oneOf/1/$ref"));
                let reference =
                    reference.and_then(|to| to.as_str()).unwrap_or_else(|| panic!("{method} {path}: {body}"));
                let schema = doc.pointer(reference.trim_start_matches('#')).unwrap();
                assert!(schema.to_string().contains(r#""properties":{""#), "{method} {path} lists no fields");
            }
            let expected = match *path {
                "/health" | "/ready" => "null",
                "/metrics" | "/docs" => r#"[{"management_token":[]},{"access_token":[]},{}]"#,
                internal if internal.starts_with("/internal") => r#"[{"replication_token":[]},{"access_token":[]}]"#,
                _ => r#"[{"management_token":[]},{"access_token":[]}]"#,
            };
            assert_eq!(security, expected, "{method} {path}");
            assert!(operation["summary"].is_string() && operation["operationId"].is_string(), "{method} {path}");
            let responses = operation["responses"].as_object().unwrap();
            assert!(responses.keys().any(|code| code.starts_with('2')), "{method} {path}");
            let refusal = &responses["default"]["content"]["application/json"]["schema"]["$ref"];
            assert!(refusal.as_str().is_some_and(|r| r.ends_with("ErrorBody")), "{method} {path}: {responses:?}");
            if path.contains('{') {
                assert_eq!(operation["parameters"][0]["in"], "path", "{method} {path}");
            }
        }
    }
    let scheme = &doc["components"]["securitySchemes"]["management_token"];
    assert_eq!((&scheme["type"], &scheme["scheme"]), (&json!("http"), &json!("bearer")));
    let schemas = doc["components"]["schemas"].as_object().unwrap();
    let error = schemas.iter().find(|(name, _)| name.ends_with("ErrorBody")).unwrap().1;
    assert_eq!(error["required"], json!(["error"]));
    assert!(error["properties"]["field"].is_object());
    let new = schemas.iter().find(|(name, _)| name.ends_with("CreateUser")).unwrap().1;
    assert_eq!(new["required"], json!(["username", "userid", "password"]));
    let node = schemas.iter().find(|(name, _)| name.ends_with("ClusterNode")).unwrap().1;
    assert!(node["allOf"].to_string().contains("NodeState"), "{node}");
    assert!(!node["allOf"].to_string().contains("oneOf"), "{node}");
    let said = schemas.iter().find(|(name, _)| name.ends_with("NodeState")).unwrap().1;
    assert!(said["required"].is_null() && said["properties"]["rafts"].is_object(), "all of it may be left out: {said}");
    assert_eq!(doc["paths"]["/api/v1/users"]["post"]["responses"].as_object().unwrap().keys().next().unwrap(), "201");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_lists_the_single_requests_and_its_response_lists_ids() {
    let (_, doc) = start().await.get("/api/v1/openapi.json").await;
    let body = |place: &str| doc.pointer(&format!("/webhooks/{place}/content/application~1json/schema")).unwrap();
    let target =
        |link: &serde_json::Value| doc.pointer(link["$ref"].as_str().unwrap().trim_start_matches('#')).unwrap();
    let schema = |place: &str| target(body(place));

    let batch = schema("http_group_batch/post/requestBody");
    assert_eq!(batch["required"], json!(["type", "items"]));
    assert_eq!(target(&batch["properties"]["type"])["enum"], json!(["batch"]));
    assert_eq!(&batch["properties"]["items"]["items"], body("http_group/post/requestBody"));

    let response = schema("http_group_batch/post/responses/2XX");
    assert_eq!(response["required"], json!(["done"]));
    assert_eq!(response["properties"]["done"]["items"]["type"], "string");
    assert!(response["additionalProperties"].is_null(), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_needs_no_other_host_and_shows_no_data() {
    let api = start().await;
    let answer = api.client.get(api.url("/docs")).send().await.unwrap();
    let policy = answer.headers()["content-security-policy"].to_str().unwrap().to_owned();
    assert!(policy.starts_with("default-src 'none'") && policy.contains("connect-src 'self'"), "{policy}");
    assert!(answer.headers()["content-type"].to_str().unwrap().starts_with("text/html"));
    let page = answer.text().await.unwrap();
    assert!(page.contains("<script>") && page.contains("openapi.json"));
    assert!(!page.contains("http://") && !page.contains("https://") && !page.contains(TOKEN));
    assert!(!page.contains("/*SCRIPT*/") && !page.contains("/*STYLE*/"));
}
