//! The errors of the command line and the API say what to do.

use std::fs;

use ciqadamq_tests::programs::text;
use ciqadamq_tests::{Broker, free_addresses};
use serde_json::json;

#[test]
fn the_command_line_names_the_remedy() {
    let broker = Broker::start_default();
    broker.user("ua");
    let write = |name: &str, content: &str| fs::write(broker.dir().join(name), content).unwrap();
    write("token", &broker.rest.token);
    write("commented", &format!("# production\n{}", broker.rest.token));
    write("password", "secret");
    let addr = broker.rest.addr;
    let api = format!("http://{addr}");
    let [unused] = free_addresses();
    let check = |api: &str, token: &str, args: &[&str], code: i32, remedy: &str| {
        let output = broker.run(&[args, &["--api", api, "--token-file", token]].concat());
        let said = text(&output);
        assert!(output.status.code() == Some(code) && said.contains(remedy), "{api} {args:?}: {output:?}");
        assert!(!said.contains("` `") && !said.contains(&broker.rest.token), "{said}");
    };
    for (url, code, remedy) in [
        (addr.to_string(), 2, format!("use --api {api}")),
        (format!("localhost:{}", addr.port()), 2, format!("use --api http://localhost:{}", addr.port())),
        (addr.port().to_string(), 2, "use http://HOST:PORT".into()),
        (format!("mqtt://{addr}"), 2, "use http://HOST:PORT".into()),
        (format!("{api}/api/v1"), 1, "without a path".into()),
        (format!("https://{addr}"), 3, "use http://".into()),
        (format!("http://{}", broker.tcp), 3, "not an MQTT port".into()),
        (format!("http://{unused}"), 3, "check that the node is running".into()),
    ] {
        check(&url, "token", &["users", "list"], code, &remedy);
    }
    check(&api, "commented", &["users", "list"], 2, "must contain only the token");
    let add = |name, userid| ["users", "add", name, "--userid", userid, "--password-file", "password"];
    check(&api, "token", &add("alice phone", "alice"), 1, "a space (position 6); a user name may have");
    check(&api, "token", &add("alice", "alice.smith"), 1, "a userid only A-Z a-z 0-9 _ -");
    check(&api, "token", &add("ua-token", "ua"), 1, "ciqadamq users set");
    check(&api, "token", &["users", "show", "alice phone"], 2, "a user name may have");
    check(&api, "token", &["users", "delete", "nobody"], 1, "ciqadamq users list");
    check(&api, "token", &["sessions", "kick", "nobody"], 1, "ciqadamq sessions list");
}

#[test]
fn the_api_names_what_is_allowed() {
    let broker = Broker::start_default();
    for (change, expected) in [
        (("username", "alice phone"), "`username` must not contain a space (position 6); a user name may have"),
        (("username", "a\u{200b}"), "must not contain U+200B (position 2)"),
        (("userid", "j\u{f6}rg"), "`userid` must not contain `\u{f6}` (position 2)"),
        (("super_user", "true"), "valid fields are "),
    ] {
        let mut user = json!({"username": "alice", "userid": "alice", "password": "secret"});
        user[change.0] = change.1.into();
        let response = broker.rest.post("/api/v1/users", &user);
        assert!(
            response.status == 400 && response.json()["error"].as_str().unwrap().contains(expected),
            "{}",
            response.text()
        );
    }
}
