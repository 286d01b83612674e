//! Definitions files, and their import.

use std::fs;
use std::process::Output;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{ADMIN, PASSWORD};
use crate::Broker;

/// Definitions of users, each given by its name and its topic write and read regexes.
pub fn definitions<N: AsRef<str>, R: AsRef<str>>(users: impl IntoIterator<Item = (N, &'static str, R)>) -> Value {
    let hash = BASE64_STANDARD.encode([b"salt", &Sha256::digest(format!("salt{PASSWORD}"))[..]].concat());
    let own = r"^(amq\.topic|mqtt-subscription-.*)$";
    let (mut accounts, mut resources, mut topics) = (Vec::new(), Vec::new(), Vec::new());
    for (name, write, read) in users {
        let (name, read) = (name.as_ref(), read.as_ref());
        let own = if name == ADMIN { ".*" } else { own };
        accounts.push(json!({"name": name, "password_hash": hash, "tags": []}));
        resources.push(json!({"user": name, "vhost": "/", "configure": own, "write": own, "read": own}));
        topics.push(json!({"user": name, "vhost": "/", "exchange": "amq.topic", "write": write, "read": read}));
    }
    Value::from_iter([("users", accounts), ("permissions", resources), ("topic_permissions", topics)])
}

/// Like [`try_import`], but the import must succeed. Returns its report.
#[track_caller]
pub fn import(broker: &Broker, file: &(impl ToString + ?Sized), args: &[&str]) -> Value {
    let output = try_import(broker, file.to_string(), &[args, &["--json"]].concat());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Runs `ciqadamq import rabbitmq` on a file with these contents.
pub fn try_import(broker: &Broker, file: impl AsRef<[u8]>, args: &[&str]) -> Output {
    fs::write(broker.dir().join("definitions.json"), file).unwrap();
    fs::write(broker.dir().join("token"), &broker.rest.token).unwrap();
    let api = format!("http://{}", broker.rest.addr);
    broker.run(&[&["import", "rabbitmq", "definitions.json", "--api", &api, "--token-file", "token"], args].concat())
}

/// Imports the user [`ADMIN`].
pub fn import_admin(broker: &Broker) {
    let mut file = definitions([(ADMIN, "", "")]);
    file["users"][0]["tags"] = "administrator".into();
    file["topic_permissions"] = json!([]);
    import(broker, &file, &["--unrestricted", ADMIN]);
}
