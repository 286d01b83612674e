//! Files and URLs in the forms that editors and people produce.

use std::fs;

use ciqadamq_tests::programs::text;
use ciqadamq_tests::{Account, Broker, BrokerOptions, Version, command, random_token, request};
use tempfile::TempDir;

#[test]
fn password_and_token_files_may_have_a_byte_order_mark_and_blank_lines() {
    let (dir, token) = (TempDir::new().unwrap(), random_token());
    let save = |name: &str, value: &str| {
        let path = dir.path().join(name);
        fs::write(&path, format!("\u{feff}{value}\r\n\r\n")).unwrap();
        path.display().to_string()
    };
    let (token_file, password_file) = (save("api-token", &token), save("password", "pass word "));
    let options = BrokerOptions::new().outside_token(&token).set("secrets.provider", "files");
    let broker = Broker::start(options.set("secrets.dir", dir.path().display().to_string()));
    let api = format!("http://{}", broker.rest.addr);
    let flags = ["--api", &api, "--token-file", &token_file, "--password-file", &password_file];
    let output = broker.run(&[&["users", "add", "ua", "--userid", "ua"][..], &flags].concat());
    assert!(output.status.success() && text(&output).contains("surrounding spaces"), "{}", text(&output));
    let account = Account { username: "ua".into(), userid: "ua".into(), password: "pass word ".into() };
    broker.client(&account, Version::V5, "phone").disconnect();
}

#[test]
fn a_trailing_slash_is_ignored() {
    let broker = Broker::start_default();
    for (path, status) in
        [("/health/", 200), ("/ready/", 200), ("/docs/", 200), ("/metrics/", 401), ("/api/v1/users/", 401)]
    {
        assert_eq!(request(broker.rest.addr, "GET", path, &[], None).unwrap().status, status, "{path}");
    }
    let user = serde_json::json!({"username": "ua", "userid": "ua", "password": "password"});
    assert_eq!(broker.rest.post("/api/v1/users/", &user).status, 201);
    assert_eq!(broker.rest.get("/api/v1/users/?limit=1").json(), broker.rest.get("/api/v1/users?limit=1").json());
    assert_eq!(broker.rest.delete("/api/v1/users/").status, 405, "an empty name deletes nothing");
    assert_eq!(broker.rest.delete("/api/v1/users/ua/").status, 204);
}

#[test]
fn the_printed_configuration_can_be_read_back() {
    let dir = TempDir::new().unwrap();
    let print = |config: &[u8]| {
        fs::write(dir.path().join("config.toml"), config).unwrap();
        let output = command(dir.path()).args(["check-config", "--print"]).output().unwrap();
        assert!(output.status.success(), "{}", text(&output));
        assert!(String::from_utf8_lossy(&output.stderr).contains("warning: acl.enabled"));
        String::from_utf8(output.stdout).unwrap()
    };
    let printed = print("acl.enabled = false\nmqtt.ws_addr = ''\ndb.url = 'sled://a \"b\"\\ü/users'\n".as_bytes());
    // Read back, every value has that file as its source.
    let values =
        |text: &str| Vec::from_iter(text.lines().filter(|line| !line.starts_with("# from ")).map(String::from));
    assert_eq!(values(&print(printed.as_bytes())), values(&printed));
}
