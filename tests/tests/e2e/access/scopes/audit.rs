//! An auditor can tell who made a superuser, and what it and each token did.

use ciqadamq_tests::audit::documented;
use ciqadamq_tests::{Broker, Connect, Link, Version, eventually};
use serde_json::{Value, json};

use super::users::import;
use super::{SCOPES, api, options, token};

/// Waits for an audit event with these fields, and checks that it has the documented ones too.
#[track_caller]
fn assert_logged(broker: &Broker, fields: &Value) -> Value {
    let matches = |event: &Value| fields.as_object().unwrap().iter().all(|(name, value)| event[name] == *value);
    let event = eventually(&format!("the log has {fields}"), || broker.audit_events().into_iter().find(matches));
    let (_, names) = documented().into_iter().find(|(name, _)| event["event"] == name.as_str()).unwrap();
    assert!(names.iter().all(|name| !event[name].is_null()), "{event} lacks one of {names:?}");
    event
}

#[test]
fn the_audit_log_names_the_token_and_the_new_values() {
    let broker = Broker::start(options());
    let (admin, by) = (api(&broker, "admin"), "token:only-admin");
    let root = json!({"username": "root", "userid": "r1", "password": "root-password", "superuser": true});
    assert_eq!(api(&broker, "users").post("/api/v1/users", &root).status, 403);
    assert_eq!(admin.post("/api/v1/users", &root).status, 201);
    broker.connect(&Connect::new(Version::V5, Link::Tcp, "laptop").login("root", "root-password")).accepted();
    broker.rest.change_user("root", &json!({"admin": true, "userid": "r2"}));
    assert_eq!(admin.post("/api/v1/publish", &json!({"topic": "state", "payload": "on", "retain": true})).status, 200);
    assert_eq!(admin.get("/api/v1/retained/state").status, 200);
    assert_eq!(admin.delete("/api/v1/retained/state").status, 204);
    import(&broker, "operator", ".*", &["administrator"]);

    for fields in [
        json!({"event": "request_forbidden", "by": "token:only-users", "method": "POST", "route": "/api/v1/users"}),
        json!({"event": "user_created", "by": by, "username": "root", "userid": "r1", "superuser": true, "admin": false}),
        json!({"event": "superuser_login", "username": "root", "client_id": "laptop"}),
        json!({"event": "user_changed", "by": "management", "detail": "userid,admin", "userid": "r2", "admin": true,
            "superuser": null}),
        json!({"event": "retained_read", "by": by, "topic": "state"}),
        json!({"event": "retained_deleted", "by": by, "topic": "state"}),
    ] {
        assert_logged(&broker, &fields);
    }
    let imported = assert_logged(&broker, &json!({"event": "user_put", "username": "operator"}));
    assert!(imported["permissions"].as_str().unwrap().contains(r#""tags":["administrator"]"#), "{imported}");
    assert_eq!(broker.rest.metric("ciqadamq_rest_token_refusals_total", &["forbidden"]), 1.0);

    let log = broker.log();
    for secret in SCOPES.map(token).iter().map(String::as_str).chain(["root-password", "argon2id$", "digest-of"]) {
        assert!(!log.contains(secret), "{secret} is in the log");
    }
}

#[test]
fn a_superuser_with_changing_client_ids_leaves_room_for_the_login_of_another() {
    let broker = Broker::start(options());
    let logins = 30;
    for (name, count) in [("backend", logins), ("root", 1)] {
        let password = broker.create(name, name, true, false).password;
        for n in 0..count {
            let connect = Connect::new(Version::V5, Link::Tcp, format!("{name}-{n}")).login(name, password.as_str());
            broker.connect(&connect).accepted();
        }
    }
    assert_logged(&broker, &json!({"event": "superuser_login", "username": "root"}));
    let lines = broker.audit_events().into_iter().filter(|event| event["event"] == "superuser_login").count();
    assert!(lines < logins / 2, "{lines} lines");
}
