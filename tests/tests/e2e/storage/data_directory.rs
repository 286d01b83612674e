//! A new configuration hides no stored data. The working directory stands for `/var/lib/ciqadamq`.

use std::fs;

use ciqadamq_tests::{Account, Broker, BrokerOptions, Version};

/// The `db.url` of `deploy/ciqadamq.toml`.
fn flat_url(broker: &Broker) -> String {
    format!("sled://{}/users", broker.dir().canonicalize().unwrap().display())
}

/// Removes `db.url`, which `configs/chat.toml` does not set.
fn remove_url(broker: &Broker) {
    let config = fs::read_to_string(broker.config()).unwrap();
    let lines: Vec<_> = config.lines().filter(|line| !line.starts_with("url = ")).collect();
    fs::write(broker.config(), lines.join("\n")).unwrap();
}

fn create_user_and_session(broker: &Broker, name: &str) -> Account {
    let account = broker.user(name);
    broker.connect(&account.connect(Version::V5, name).persistent(600)).accepted().0.disconnect();
    account
}

#[track_caller]
fn assert_resumes(broker: &Broker, account: &Account) {
    let connect = account.connect(Version::V5, &account.userid).persistent(600);
    assert!(broker.connect(&connect).accepted().1.session_present);
}

#[test]
fn a_configuration_without_db_url_keeps_the_data_of_the_shipped_one() {
    let mut broker = Broker::start(BrokerOptions::new().set("db.url", "sled://users"));
    let ann = create_user_and_session(&broker, "ann");
    broker.sigterm();
    remove_url(&broker);
    broker.start_again();
    assert_resumes(&broker, &ann);
    assert!(!broker.dir().join("data").exists());
    assert!(broker.cli("check-config", 0).contains(&format!("set db.url = \"{}\"", flat_url(&broker))));
    broker.sigterm();
    assert!(broker.cli("store check", 0).contains("1 sessions"));
}

#[test]
fn the_shipped_configuration_keeps_the_data_of_one_without_db_url() {
    let mut broker = Broker::start(BrokerOptions::new().own_token());
    let ann = create_user_and_session(&broker, "ann");
    broker.set("db.url", flat_url(&broker));
    broker.restart();
    assert_resumes(&broker, &ann);
    assert!(!broker.dir().join("users").exists());
    // The command finds the generated token too.
    assert!(broker.cli("users list", 0).contains(&ann.username));
}

#[test]
fn with_data_in_both_layouts_the_configuration_decides_and_the_warning_names_both() {
    let mut broker = Broker::start_default();
    let nested_user = create_user_and_session(&broker, "nested");
    // Another value of `db.url` is taken as it is.
    broker.set("db.url", "sled://users");
    broker.restart();
    let flat_user = create_user_and_session(&broker, "flat");
    let dir = broker.dir().canonicalize().unwrap();
    let [flat, nested] = ["users", "data/users"].map(|path| dir.join(path).display().to_string());

    remove_url(&broker);
    broker.restart();
    assert_resumes(&broker, &nested_user);
    assert!(broker.log().contains(&format!("both `{nested}` and `{flat}` hold data")));

    broker.set("db.url", flat_url(&broker));
    broker.restart();
    assert_resumes(&broker, &flat_user);
    assert!(broker.log().contains(&format!("both `{flat}` and `{nested}` hold data")));
}
