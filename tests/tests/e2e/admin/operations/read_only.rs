//! The read-only token, against every operation in the OpenAPI document.

use ciqadamq_tests::{Broker, BrokerOptions, Rest, random_token};
use serde_json::json;

use super::publish;

#[test]
fn the_read_only_token_changes_nothing_and_sees_no_payload_or_hash() {
    let token = random_token();
    let broker = Broker::start(BrokerOptions::new().env("API_READ_TOKEN", &token));
    let (reader, user) = (Rest::new(broker.rest.addr, token), broker.user("ua"));
    publish(&broker, json!({"topic": "state", "payload": "private-payload", "retain": true}));
    assert_eq!(reader.get("/api/v1/token").json()["access"], "read_only");

    let mut allowed = Vec::new();
    for (path, item) in reader.get("/api/v1/openapi.json").json()["paths"].as_object().unwrap() {
        let path = path.replace("{username}", &user.username).replace("{topic}", "state").replace(['{', '}'], "");
        for (method, operation) in item.as_object().unwrap() {
            let response = reader.call(&method.to_uppercase(), &path, None);
            assert!(
                !["private-payload", "$argon2id$v="].iter().any(|secret| response.text().contains(secret)),
                "{path}"
            );
            let is_documented = operation.get("security").is_none_or(|tokens| tokens.to_string().contains("read_only"));
            assert_eq!(response.status != 403, is_documented, "{method} {path}");
            allowed.extend(is_documented.then(|| operation["operationId"].as_str().unwrap().to_owned()));
        }
    }
    allowed.sort();
    let expected = "check_access list_bans list_delayed list_exchanges list_failed_logins list_failed_messages \
                    list_group_messages list_groups list_groups_of_user list_groups_of_userid list_lanes \
                    list_logins_of_userid list_messages list_problems list_queue_messages list_queues list_retained \
                    list_sessions list_stuck_devices list_users query_presence read_exchange read_group read_queue \
                    read_session read_user read_userid show_cluster show_docs \
                    show_health show_history show_metrics show_openapi show_ready show_stats show_store show_token trace";
    assert_eq!(allowed.join(" "), expected);
    assert_eq!(reader.get("/metrics").status, 200);
}
