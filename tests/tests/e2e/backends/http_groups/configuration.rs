//! The sections of HTTP groups in `check-config` and at a reload.

use super::*;

const VALID: &str = "[http_groups.app]\nurl = 'http://127.0.0.1/in'\nfilters = ['chatsync/+']\nbatches = false\n";

#[test]
fn each_mistake_is_named_without_quoting_a_secret() {
    for (old, new, expected) in [
        (".app", "", "a section [http_groups.NAME]"),
        (".app", ".My_App", "a-z, 0-9 and -"),
        ("groups", "group", "did you mean `[http_groups]`"),
        ("[http_groups.app]", "[[http_groups]]", "single brackets"),
        ("url", "#url", "the key `url`"),
        ("http://", "", "is not a URL"),
        ("http://", "http://app:hunter2@", "username or password"),
        ("filters", "filter", "the keys url, filters, secret"),
        ("'chatsync/+'", "", "1 to 16 Topic Filters"),
        ("+", "#/x", "valid Topic Filters"),
        ("chatsync", "$share/g/chatsync", "without $share"),
        ("+", "{userid}", "+ in place of {userid}"),
        ("chatsync", "$events/push", "$events/offline/+"),
        ("chatsync/+", "$events/offline", "$events/offline/+"),
        ("'chatsync/+'", "'a', 'a'", "only once"),
        ("url", "secret = 'hunter2'\nurl", "24 to 64 random bytes"),
        ("url", &format!("secret = ['{SECRET}', 'hunter2']\nurl"), "24 to 64 random bytes"),
        ("url", &format!("secret = '{SECRET} {SECRET} {SECRET}'\nurl"), "one or two values"),
        ("/in", "/in#hunter2", "a fragment"),
        ("/in", "/in?(redacted)", "the real query"),
        ("false", "'yes'", "true or false"),
        ("url", "headers = ['X-Key: hunter2']\nurl", "a table of strings"),
        ("url", "headers = { X-Key = 7 }\nurl", "a string for each header"),
        ("url", "headers = {}\nurl", "it is empty"),
        ("url", "headers = 'hunter2'\nurl", "the form `Name: value`"),
        ("url", "headers = { 'X hunter2' = 'a' }\nurl", "a name is empty, or has a space"),
        ("url", "headers = { X-Key = 'hunter2ü' }\nurl", "not printable ASCII"),
        ("url", "headers = { X-Key = \"a\\r\\nX-More: hunter2\" }\nurl", "a line break"),
        ("url", "headers = { X-Key = 'hunter2', x-key = 'b' }\nurl", "the same name"),
        ("url", "headers = { Authorization = 'Bearer ${hunter2}' }\nurl", "an unfilled template"),
        ("url", "headers = { Webhook-Signature = 'hunter2' }\nurl", "only the broker may set webhook-signature"),
        ("url", "headers = { content-type = 'hunter2' }\nurl", "only the broker may set Content-Type"),
        ("url", &format!("headers = {{ X-Key = '{}' }}\nurl", "hunter2".repeat(600)), "longer than 4096 bytes"),
        ("url", "max_requests = 0\nurl", "from 1 to 1024"),
        ("url", "ca_file = 'c.toml'\nurl", "has no certificate"),
    ] {
        let said = check(&VALID.replace(old, new)).unwrap_err();
        assert!(said.contains(expected) && !said.contains("hunter2"), "{new}: {said}");
    }
}

#[test]
fn a_damaged_authority_is_named_by_its_position() {
    let good = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap().cert.pem();
    let damaged = "-----BEGIN CERTIFICATE-----\nbm8gY2VydGlmaWNhdGU=\n-----END CERTIFICATE-----\n";
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), good + damaged).unwrap();

    let said = check(&format!("{VALID}ca_file = '{}'", file.path().display())).unwrap_err();
    assert!(said.contains("its certificate number 2 is damaged"), "{said}");
}

#[test]
fn the_printed_section_has_the_defaults_hides_the_secret_and_can_be_read_again() {
    assert!(check(VALID).unwrap().contains("set WEBHOOK_SECRET_APP"));
    let print =
        |text: &str| check(text).unwrap().lines().find(|line| line.starts_with("http_groups =")).unwrap().to_owned();
    let printed = print(&format!("{VALID}secret = '{SECRET}'"));
    assert!(
        printed.contains("max_requests = 16, max_event_requests = 4, timeout_secs = 15") && !printed.contains(SECRET),
        "{printed}"
    );
    assert_eq!(print(&printed.replace("(redacted)", SECRET)), printed);
}

#[test]
fn the_printed_section_hides_the_query_and_the_headers() {
    let section = VALID.replace("/in", "/in?key=hunter2") + "headers = { X-Key = 'hunter2' }";
    let printed = check(&section).unwrap();
    assert!(printed.contains(r#"url = "http://127.0.0.1/in?(redacted)""#), "{printed}");
    assert!(
        printed.contains(r#"headers = "(redacted)", batches = false"#) && !printed.contains("hunter2"),
        "{printed}"
    );
}

#[test]
fn the_key_headers_and_its_variable_need_each_other() {
    let with_key = format!("{VALID}headers = true");
    assert!(check(&with_key).unwrap().contains("has no headers, so its messages wait; set WEBHOOK_HEADERS_APP"));
    for (section, value, expected) in [
        (VALID, "X-Key: hunter2", "WEBHOOK_HEADERS_APP needs `headers = true` in [http_groups.app]"),
        (&with_key, "X-Key=hunter2", "WEBHOOK_HEADERS_APP is not a valid list of headers"),
    ] {
        let said = check_with(section, &[("WEBHOOK_HEADERS_APP", value)]).unwrap_err();
        assert!(said.contains(expected) && !said.contains("hunter2"), "{said}");
    }
}

#[test]
fn a_reload_turns_batches_on_and_off() {
    let app = Application::start();
    app.respond(|_| Some(500));
    let broker = Broker::start(app.options());
    send(&mut phone(&broker, "ann"), 0..1);
    app.wait_for(1, |request| request.json["type"] == "message");

    broker.reload(&[("batches = false", "batches = true")], "configuration reloaded");
    app.wait_for(1, |request| request.json["type"] == "batch");

    app.respond(|request| Some(if request.json["type"] == "batch" { 500 } else { 200 }));
    broker.reload(&[("batches = true", "batches = false")], "configuration reloaded");
    assert_eq!(texts_of("ann", &app.accepted(1)), ["0"]);
    assert!(!broker.log().contains("need a restart"));
}

/// The output of the command, as an error if it fails.
fn check(text: &str) -> Result<String, String> {
    check_with(text, &[])
}

fn check_with(text: &str, variables: &[(&str, &str)]) -> Result<String, String> {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("c.toml"), text).unwrap();
    let mut command = ciqadamq_tests::command(dir.path());
    command.args(["--config", "c.toml", "check-config", "--print"]).envs(variables.iter().copied());
    let output = command.output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() { Ok(said) } else { Err(said) }
}
