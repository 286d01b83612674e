//! The command line with a narrow token.

use std::fs;

use ciqadamq_tests::{Broker, eventually, free_addresses, random_token};
use serde_json::json;

use super::{options, token};

/// Runs a command that has only the node's address and a token. Returns its error, if it fails.
fn run(broker: &Broker, url: &str, scope: &str, command: &str) -> Result<(), String> {
    fs::write(broker.dir().join("token"), token(scope)).unwrap();
    let args: Vec<_> = command.split(' ').chain(["--api", url, "--token-file", "token"]).collect();
    let output = broker.run(&args);
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

#[test]
fn each_command_works_with_its_scope_and_names_a_missing_one() {
    let [internal] = free_addresses();
    let broker =
        Broker::start(options().env("REPL_TOKEN", &random_token()).set("api.internal_addr", internal.to_string()));
    let (public, internal) = (format!("http://{}", broker.rest.addr), format!("http://{internal}"));
    broker.create("ann", "u1", false, false);
    fs::write(broker.dir().join("users.csv"), "username,userid,password,superuser\nroot,root,a-password,true\n")
        .unwrap();
    let definitions = json!({
        "users": [{"name": "device", "password_hash": "", "tags": []}],
        "permissions": [{"user": "device", "vhost": "/", "configure": "^$", "write": "^$", "read": "^$"}],
    });
    fs::write(broker.dir().join("definitions.json"), definitions.to_string()).unwrap();

    for (url, command, too_narrow, scope) in [
        (&public, "sessions list", "publish", "read"),
        (&public, "publish chat hello", "read", "publish"),
        (&public, "users set ann --disabled true", "read", "users"),
        (&internal, "backup saved.backup", "read", "backup"),
        (&internal, "users export --with-hashes", "users", "backup"),
        (&public, "users delete ann", "backup", "users"),
        (&internal, "restore saved.backup", "backup", "admin"),
        (&internal, "users import users.csv", "backup", "admin"),
        (&public, "import rabbitmq definitions.json", "users", "admin"),
    ] {
        let error = run(&broker, url, too_narrow, command).expect_err(command);
        assert!(error.contains(&format!("needs the scope `{scope}`")), "{command}: {error}");
        assert_eq!(run(&broker, url, scope, command), Ok(()), "{command}");
    }
    let error = run(&broker, &internal, "users", "users import users.csv").unwrap_err();
    assert!(error.contains("`admin` to restore or import"), "{error}");
    for name in ["root", "device"] {
        let created = eventually("the import is audited", || {
            broker
                .audit_events()
                .into_iter()
                .find(|event| event["event"] == "user_created" && event["username"] == name)
        });
        assert_eq!((&created["by"], &created["superuser"]), (&json!("token:only-admin"), &json!(name == "root")));
    }
}
