//! Every route of the OpenAPI document, and every internal service, with every scope.

use std::collections::BTreeSet;

use ciqadamq_tests::{Broker, Cluster, Rest, random_token, request};
use serde_json::Value;

use super::{SCOPES, api, options, token};

const ANY: &[&str] = &["read", "publish", "users", "backup"];
const READ: &[&str] = &["read"];
const USERS: &[&str] = &["users"];
const READ_OR_USERS: &[&str] = &["read", "users"];
const BACKUP: &[&str] = &["backup"];
const ONLY_ADMIN: &[&str] = &[];

/// Each operation, and the scopes besides `admin` that allow it.
const OPERATIONS: &[(&str, &[&str])] = &[
    ("GET /api/v1/users", READ_OR_USERS),
    ("POST /api/v1/users", USERS),
    ("GET /api/v1/users/{username}", READ_OR_USERS),
    ("PATCH /api/v1/users/{username}", USERS),
    ("DELETE /api/v1/users/{username}", USERS),
    ("GET /api/v1/users/{username}/failed-logins", READ),
    ("GET /api/v1/users/{username}/groups", READ_OR_USERS),
    ("GET /api/v1/userids/{userid}", READ_OR_USERS),
    ("PATCH /api/v1/userids/{userid}", USERS),
    ("DELETE /api/v1/userids/{userid}", USERS),
    ("POST /api/v1/userids/{userid}/logout", USERS),
    ("DELETE /api/v1/userids/{userid}/logout", USERS),
    ("GET /api/v1/userids/{userid}/groups", READ_OR_USERS),
    ("GET /api/v1/userids/{userid}/logins", READ),
    ("GET /api/v1/bans", READ_OR_USERS),
    ("POST /api/v1/presence", READ),
    ("GET /api/v1/sessions", READ),
    ("GET /api/v1/sessions/{clientid}", READ),
    ("DELETE /api/v1/sessions/{clientid}", ONLY_ADMIN),
    ("GET /api/v1/sessions/{clientid}/messages", READ),
    ("DELETE /api/v1/sessions/{clientid}/messages", ONLY_ADMIN),
    ("GET /api/v1/stuck-devices", READ),
    ("GET /api/v1/groups", READ),
    ("GET /api/v1/groups/{group}", READ),
    ("PUT /api/v1/groups/{group}", ONLY_ADMIN),
    ("DELETE /api/v1/groups/{group}", ONLY_ADMIN),
    ("GET /api/v1/groups/{group}/messages", READ),
    ("DELETE /api/v1/groups/{group}/messages", ONLY_ADMIN),
    ("GET /api/v1/groups/{group}/failed", READ),
    ("DELETE /api/v1/groups/{group}/failed", ONLY_ADMIN),
    ("POST /api/v1/groups/{group}/failed/retry", ONLY_ADMIN),
    ("GET /api/v1/groups/{group}/lanes", READ),
    ("DELETE /api/v1/groups/{group}/lanes", ONLY_ADMIN),
    ("POST /api/v1/groups/{group}/lanes/resume", ONLY_ADMIN),
    ("GET /api/v1/problems", READ),
    ("GET /api/v1/store", READ),
    ("GET /api/v1/delayed", READ),
    ("DELETE /api/v1/delayed/{id}", ONLY_ADMIN),
    ("GET /api/v1/queues", READ),
    ("GET /api/v1/queues/{name}", READ),
    ("DELETE /api/v1/queues/{name}", ONLY_ADMIN),
    ("GET /api/v1/queues/{name}/messages", READ),
    ("DELETE /api/v1/queues/{name}/messages", ONLY_ADMIN),
    ("GET /api/v1/exchanges", READ),
    ("GET /api/v1/exchanges/{name}", READ),
    ("DELETE /api/v1/exchanges/{name}", ONLY_ADMIN),
    ("GET /api/v1/trace", READ),
    ("POST /api/v1/publish", &["publish"]),
    ("GET /api/v1/retained", READ),
    ("GET /api/v1/retained/{topic}", ONLY_ADMIN),
    ("DELETE /api/v1/retained/{topic}", ONLY_ADMIN),
    ("GET /api/v1/stats", READ),
    ("GET /api/v1/stats/history", READ),
    ("GET /api/v1/token", ANY),
    ("POST /api/v1/acl/check", READ),
    ("POST /api/v1/import/rabbitmq", ONLY_ADMIN),
    ("GET /api/v1/cluster", READ),
    ("POST /api/v1/cluster/members", ONLY_ADMIN),
    ("DELETE /api/v1/cluster/members/{id}", ONLY_ADMIN),
    ("GET /api/v1/openapi.json", ANY),
    ("GET /health", ANY),
    ("GET /ready", ANY),
    ("GET /metrics", READ),
    ("GET /docs", ANY),
    ("GET /internal/users-full", BACKUP),
    ("POST /internal/replicate", ONLY_ADMIN),
    ("POST /internal/v1/{service}", BACKUP),
];

/// The services of a cluster's node that no scope allows.
const NODE_SERVICES: [&str; 9] = [
    "client-events",
    "connections",
    "node",
    "operations",
    "rabbitmq-import",
    "routes",
    "sessions",
    "users",
    "verifiers",
];

/// Calls of the service `backup` in postcard's format, and the scopes besides `admin` that allow them.
const BACKUP_CALLS: [(&str, &[u8], &[&str]); 5] = [
    ("take", &[0], BACKUP),
    ("read", &[1, 7], BACKUP),
    ("write", &[3, 7, 0], ONLY_ADMIN),
    ("import", &[4, 0, 2, 0], ONLY_ADMIN),
    ("unknown", &[99], ONLY_ADMIN),
];

#[test]
fn every_route_allows_exactly_its_scopes() {
    let (replication, read_only) = (random_token(), random_token());
    let cluster =
        Cluster::start_lean(3, |_| options().env("REPL_TOKEN", &replication).env("API_READ_TOKEN", &read_only));
    let node = &cluster[2];
    let read_only = Rest::new(node.rest.addr, read_only);
    let document = node.rest.get("/api/v1/openapi.json").json();
    let mut untried: BTreeSet<_> = OPERATIONS.iter().map(|(name, _)| *name).collect();
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let method = method.to_uppercase();
            let name = format!("{method} {path}");
            let expected = OPERATIONS.iter().find(|(known, _)| *known == name);
            let (_, scopes) = expected.unwrap_or_else(|| panic!("add `{name}` to OPERATIONS, with its scopes"));
            untried.remove(name.as_str());
            try_operation(node, &method, path, operation, scopes);
            let is_refused = read_only.call(&method, &concrete(path), None).status == 403;
            assert_eq!(is_refused, !scopes.contains(&"read"), "{name} with the read-only token");
        }
    }
    assert!(untried.is_empty(), "not in the document: {untried:?}");
    try_payloads(node);
    try_services(node, &replication);
    assert_eq!(node.rest.get("/internal/users-full").status, 401, "the management token has gained a right");
}

fn allows(scopes: &[&str], scope: &str) -> bool {
    scope == "admin" || scopes.contains(&scope)
}

/// A path whose parameter names nothing that exists.
fn concrete(path: &str) -> String {
    path.replace(['{', '}'], "")
}

fn try_operation(node: &Broker, method: &str, path: &str, operation: &Value, scopes: &[&str]) {
    let requirements = operation["security"].as_array();
    let named = requirements.into_iter().flatten().filter_map(|tokens| tokens["named_token"][0].as_str());
    let documented: Vec<_> = named.collect();
    for scope in SCOPES {
        let response = api(node, scope).call(method, &concrete(path), None);
        let context = format!("{method} {path} with `{scope}`: {} {}", response.status, response.text());
        let is_allowed = allows(scopes, scope);
        assert_ne!(response.status, 401, "{context}");
        assert_eq!(response.status != 403, is_allowed, "{context}");
        assert_eq!(
            requirements.is_none() || allows(&documented, scope),
            is_allowed,
            "the document is wrong: {context}"
        );
        let needed = scopes.first().unwrap_or(&"admin");
        assert!(is_allowed || response.text().contains(&format!("needs the scope `{needed}`")), "{context}");
    }
}

fn try_payloads(node: &Broker) {
    for list in
        ["sessions/phone/messages", "groups/g%2Fjobs/messages", "groups/g%2Fjobs/failed", "queues/jobs/messages"]
    {
        for scope in SCOPES {
            let response = api(node, scope).get(&format!("/api/v1/{list}?payloads=true"));
            assert_eq!(response.status, if scope == "admin" { 404 } else { 403 }, "{list} with `{scope}`");
        }
    }
}

fn try_services(node: &Broker, replication: &str) {
    let post = |token: &str, service: &str, headers: &[(&str, &str)], body: &[u8]| {
        let bearer = format!("Bearer {token}");
        let headers = [&[("Authorization", bearer.as_str())], headers].concat();
        request(node.rest.addr, "POST", &format!("/internal/v1/{service}"), &headers, Some(body)).unwrap().status
    };
    for scope in SCOPES {
        for service in NODE_SERVICES {
            assert_eq!(post(&token(scope), service, &[], &[0]), 403, "{service} with `{scope}`");
        }
        assert_eq!(post(&token(scope), "upgrade", &[("Upgrade", "ciqadamq-calls/1")], &[]), 403, "{scope}");
        for (call, body, scopes) in BACKUP_CALLS {
            let status = post(&token(scope), "backup", &[], body);
            assert_eq!(status != 403, allows(scopes, scope), "{call} with `{scope}`: {status}");
        }
    }
    assert_eq!(post(replication, "node", &[], &[]), 200);
}
