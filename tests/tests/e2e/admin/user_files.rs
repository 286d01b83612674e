//! `ciqadamq users import` and `ciqadamq users export`.

use std::fs;

use ciqadamq_tests::{Broker, Connect, Link, Version};
use serde_json::json;

#[track_caller]
fn import(broker: &Broker, content: &str, flags: &str, code: i32, expected: &str) {
    fs::write(broker.dir().join("users"), content).unwrap();
    let report = broker.cli(format!("users import users {flags}").trim(), code);
    assert!(report.contains(expected), "{report}");
}

#[test]
fn an_import_changes_only_what_differs_and_a_bad_file_changes_nothing() {
    let broker = Broker::start_default();
    let file = (0..210)
        .fold("Username;User ID;Password;Password hash\r\n".to_owned(), |file, n| file + &format!("d{n};u;pä{n};\r\n"));
    import(&broker, &format!("{file}last;u;;$2b$12$bcrypt"), "", 2, "row 212: `password_hash` cannot be used");
    import(&broker, &format!("{file}last;u;;"), "", 2, "row 212: a new user needs a `password`");
    import(&broker, &file, "--dry-run", 0, "dry run: 210 created");
    assert_eq!(broker.rest.stored_users(), json!([]));

    import(&broker, &file, "", 0, "210/210 users");
    let log_in = |name: &str, password: &str| {
        broker.connect(&Connect::new(Version::V5, Link::Tcp, name).login(name, password)).accepted().0
    };
    let (mut same, mut changed) = (log_in("d0", "pä0"), log_in("d1", "pä1"));
    let file = file.replace("pä1;", "new;");
    import(&broker, &file, "--skip-existing", 0, "0 updated, 210 unchanged");
    import(&broker, &file, "", 0, "0 created, 1 updated, 209 unchanged\n  d1: password");
    changed.expect_closed();
    assert!(same.ping() && log_in("d1", "new").ping());
    import(&broker, "username,disabled\nd0,TRUE\n", "", 0, "d0: disabled");
    same.expect_closed();
}

#[test]
fn a_typed_file_is_imported_with_a_note_on_its_further_column() {
    let broker = Broker::start_default();
    let csv = "username, userid, password, Department\nann, 1, \"a, b\", Sales\n";
    import(&broker, csv, "", 0, "1 created, 0 updated, 0 unchanged\nnote: the column `Department` is not used");
    import(&broker, csv, "--json", 0, r#""unused_columns":["Department"]"#);
    broker.connect(&Connect::new(Version::V5, Link::Tcp, "phone").login("ann", "a, b")).accepted();
    let commented = "// Exported in May\n[{\"username\": \"ann\", \"userid\": 1, \"password\": \"a, b\"}]";
    import(&broker, commented, "", 0, "0 created, 0 updated, 1 unchanged");
}

#[test]
fn a_banned_user_stays_out_after_an_export_and_import() {
    let (old, new) = (Broker::start_default(), Broker::start_default());
    let users = [old.user("ann"), old.user("bob")];
    old.rest.set_banned("bob", true);
    old.cli("users export users.csv --with-hashes", 0);
    import(&new, &fs::read_to_string(old.dir().join("users.csv")).unwrap(), "", 0, "2 created");
    assert_eq!(users.map(|user| new.connect(&user.connect(Version::V5, "")).is_accepted()), [true, false]);
}

#[test]
fn every_export_format_moves_users_with_their_rabbitmq_permissions() {
    let (old, new) = (Broker::start_default(), Broker::start_default());
    fs::write(old.dir().join("definitions"), include_str!("../../../fixtures/rabbitmq/definitions.json")).unwrap();
    old.cli("import rabbitmq definitions", 0);
    old.create("=1+1", "-u", true, true);
    old.rest.change_user(&old.user("off").username, &json!({"disabled": true}));
    let plain = old.cli("users export", 0);
    assert!(plain.contains("\"'=1+1\",\"'-u\"") && !plain.contains("argon2"), "{plain}");
    import(&old, &plain, "", 0, "0 created, 0 updated");
    for (name, start) in [("u.csv", "\"username\""), ("u.json", "{\n"), ("u.jsonl", "{\"")] {
        old.cli(&format!("users export {name} --with-hashes"), 0);
        let content = fs::read_to_string(old.dir().join(name)).unwrap();
        assert!(content.starts_with(start), "{name}");
        import(&new, &content, "", 0, " 0 updated");
        assert_eq!(new.rest.stored_users(), old.rest.stored_users());
    }
}

#[test]
fn an_unsupported_output_is_rejected_and_no_file_is_written() {
    let broker = Broker::start_default();
    let report = broker.cli("users export users.XLSX", 2);
    assert!(report.contains("a workbook") && !broker.dir().join("users.XLSX").exists(), "{report}");
}

#[test]
fn help_lists_the_options_of_the_command_before_the_shared_ones() {
    let help = Broker::start_default().cli("users import -h", 0);
    let at = |option: &str| help.find(option).unwrap();
    assert!(at("--ignore-column") < at("--api").min(at("--config")), "{help}");
}
