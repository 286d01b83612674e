//! `check-config` on the sections of HTTP groups.

use super::SECRET;

const VALID: &str = "[http_groups.app]\nurl = 'http://127.0.0.1/in'\nfilters = ['chatsync/+']\n";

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
        ("url", "max_requests = 0\nurl", "from 1 to 1024"),
        ("url", "ca_file = 'c.toml'\nurl", "has no certificate"),
    ] {
        let said = check(&VALID.replace(old, new)).unwrap_err();
        assert!(said.contains(expected) && !said.contains("hunter2"), "{new}: {said}");
    }
}

#[test]
fn the_printed_section_has_the_defaults_hides_the_secret_and_can_be_read_again() {
    assert!(check(VALID).unwrap().contains("set WEBHOOK_SECRET_APP"));
    let print =
        |text: &str| check(text).unwrap().lines().find(|line| line.starts_with("http_groups =")).unwrap().to_owned();
    let printed = print(&format!("{VALID}secret = '{SECRET}'"));
    assert!(printed.contains("max_requests = 16, timeout_secs = 15") && !printed.contains(SECRET), "{printed}");
    assert_eq!(print(&printed.replace("(redacted)", SECRET)), printed);
}

/// The output of the command, as an error if it fails.
fn check(text: &str) -> Result<String, String> {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("c.toml"), text).unwrap();
    let output =
        ciqadamq_tests::command(dir.path()).args(["--config", "c.toml", "check-config", "--print"]).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() { Ok(said) } else { Err(said) }
}
