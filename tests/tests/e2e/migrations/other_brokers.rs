//! `ciqadamq users import` with the password files of Mosquitto and EMQX.

use std::fs;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ciqadamq_tests::mqtt::{Answer, reason};
use ciqadamq_tests::{Broker, BrokerOptions, Connect, Link, Version, eventually, programs};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// The password behind every hash in the fixtures.
const PASSWORD: &str = "pä:ss,1";
/// A hash, its salt and the options that describe it.
const EMQX_HASHES: &str = include_str!("../../../fixtures/passwords/emqx.tsv");
const MOSQUITTO_2_1: &str = include_str!("../../../fixtures/passwords/mosquitto-2.1");
const EMQX_HEADER: &str = "user_id,password_hash,salt,is_superuser";

fn start() -> Broker {
    let broker = Broker::start_default();
    broker.rest.wait_for_cluster_version(2);
    broker
}

#[track_caller]
fn import(broker: &Broker, content: &str, flags: &str, code: i32) -> String {
    fs::write(broker.dir().join("users"), content).unwrap();
    broker.cli(format!("users import users {flags}").trim(), code)
}

fn log_in(broker: &Broker, name: &str, password: &str) -> Answer {
    broker.connect(&Connect::new(Version::V5, Link::Tcp, name).login(name, password))
}

fn stored(broker: &Broker, name: &str) -> Value {
    let users = broker.rest.get("/internal/users-full").json();
    users["users"].as_array().unwrap().iter().find(|user| user["username"] == name).cloned().unwrap_or_default()
}

/// Only the right password works, before and after the hash has become Argon2id.
#[track_caller]
fn assert_moves_in(broker: &Broker, name: &str, password: &str) {
    for wrong in ["before", "after"] {
        assert_eq!(log_in(broker, name, &format!("{password}{wrong}")).refused(), reason::BAD_CREDENTIALS);
        assert!(log_in(broker, name, password).is_accepted(), "{name}");
        let is_upgraded = || stored(broker, name)["password_hash"].as_str().unwrap().starts_with("$argon2id$");
        eventually(&format!("the hash of {name} is upgraded"), || is_upgraded().then_some(()));
    }
}

#[track_caller]
fn execute(broker: &Broker, mut program: Command, args: &[&str]) {
    let output = program.args(args).current_dir(broker.dir()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn sha256(text: &str) -> String {
    format!("{:x}", Sha256::digest(text))
}

#[test]
fn mosquitto_passwd_files_are_imported_with_every_scheme() {
    let broker = start();
    let file = broker.dir().join("passwd");
    fs::write(&file, "converted:päss\n").unwrap();
    execute(&broker, programs::mosquitto_passwd(), &["-U", "passwd"]);
    let usage = programs::mosquitto_passwd().output().unwrap();
    let usage = String::from_utf8_lossy(&[usage.stdout, usage.stderr].concat()).into_owned();
    let mut names = vec!["sha512", "sha512-pbkdf2"];
    // Only Mosquitto 2.1 and later have `argon2id`.
    names.extend(usage.contains("argon2id").then_some("argon2id"));
    for scheme in &names {
        execute(&broker, programs::mosquitto_passwd(), &["-H", scheme, "-b", "passwd", scheme, PASSWORD]);
    }
    let long = "x".repeat(600);
    execute(&broker, programs::mosquitto_passwd(), &["-b", "passwd", "ann@home", &long]);

    let report = import(&broker, &format!("# devices\n\n{}", fs::read_to_string(file).unwrap()), "", 0);
    let userid = format!("ann-home-{:.16}", sha256("ann@home"));
    for expected in
        ["Mosquitto", "Topic rules were not imported", "userid is its user name", &format!("ann@home: {userid}")]
    {
        assert!(report.contains(expected), "{report}");
    }
    assert_moves_in(&broker, "converted", "päss");
    for name in names {
        assert_moves_in(&broker, name, PASSWORD);
    }
    assert_moves_in(&broker, "ann@home", &long);
    let mut ann = log_in(&broker, "ann@home", &long).accepted().0;
    assert!(ann.may_subscribe(&format!("chat/{userid}/#")) && !ann.may_subscribe("chat/sha512/#"));
}

#[test]
fn mosquitto_ctrl_files_are_imported_with_a_report_of_what_is_left_out() {
    let broker = start();
    execute(&broker, programs::find("mosquitto_ctrl"), &["dynsec", "init", "dynsec.json", "admin", PASSWORD]);
    let mut file: Value = serde_json::from_slice(&fs::read(broker.dir().join("dynsec.json")).unwrap()).unwrap();
    let encoded = MOSQUITTO_2_1.lines().next().unwrap().split_once(':').unwrap().1;
    file["clients"].as_array_mut().unwrap().extend([
        json!({"username": "bound", "encoded_password": encoded, "clientid": "one"}),
        json!({"username": "off", "encoded_password": encoded, "disabled": true}),
        json!({"username": "certificate"}),
    ]);
    let report = import(&broker, &file.to_string(), "", 0);
    for expected in ["3 created", "(bound): its restriction to one client id", "(certificate): the whole client"] {
        assert!(report.contains(expected), "{report}");
    }
    assert_moves_in(&broker, "admin", PASSWORD);
    assert_moves_in(&broker, "bound", PASSWORD);
    assert_eq!(stored(&broker, "admin")["superuser"], false);
    assert_eq!(log_in(&broker, "off", PASSWORD).refused(), reason::NOT_AUTHORIZED);
}

#[test]
fn long_salts_of_mosquitto_2_1_work_and_survive_an_export() {
    let old = start();
    import(&old, MOSQUITTO_2_1, "", 0);
    let new = start();
    import(&new, &old.cli("users export --with-hashes", 0), "", 0);
    for name in ["argon", "pbkdf2", "sha512"] {
        assert_moves_in(&new, name, PASSWORD);
    }
}

#[test]
fn plain_mosquitto_passwords_need_the_option() {
    let broker = start();
    let file = format!("ann:{PASSWORD}\r\n");
    let error = import(&broker, &file, "", 2);
    assert!(error.contains("line 1") && error.contains("--hash plain") && !error.contains(PASSWORD), "{error}");
    import(&broker, &file, "--hash plain", 0);
    assert_moves_in(&broker, "ann", PASSWORD);
}

#[test]
fn every_emqx_scheme_is_imported_from_csv_and_json() {
    let broker = start();
    for (number, line) in EMQX_HASHES.lines().enumerate() {
        let [hash, salt, flags] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let name = format!("u{number}");
        let content = match number % 2 {
            0 => format!("{EMQX_HEADER}\n{name},\"{hash}\",{salt},false\n"),
            _ => json!([{"user_id": name, "password_hash": hash, "salt": salt, "is_superuser": false}]).to_string(),
        };
        import(&broker, &content, flags, 0);
        assert_moves_in(&broker, &name, PASSWORD);
    }
    import(&broker, &format!("user_id,password,is_superuser\nplain,\"{PASSWORD}\",false\n"), "", 0);
    assert_moves_in(&broker, "plain", PASSWORD);
    import(
        &broker,
        &format!("id,username,password_hash,salt\n1,sql,{},\n", sha256(PASSWORD)),
        "--hash sha256 --ignore-column id",
        0,
    );
    assert_moves_in(&broker, "sql", PASSWORD);
}

#[test]
fn an_export_of_emqx_4_is_imported_without_its_dashboard_users() {
    let broker = start();
    let salted = BASE64_STANDARD.encode(format!("salt{}", sha256(&format!("salt{PASSWORD}"))));
    let file = json!({
        "version": "4.4",
        "users": [{"username": "dashboard", "password": salted, "tags": "administrator"}],
        "auth_username": [{"username": "old", "password": salted}],
        "auth_mnesia": [
            {"login": "salted", "type": "username", "password": salted},
            {"login": "unsalted", "type": "username", "password": BASE64_STANDARD.encode(sha256(PASSWORD))},
            {"login": "bare", "password": sha256(PASSWORD), "is_superuser": false},
            {"login": "device", "type": "clientid", "password": salted},
        ],
    });
    let report = import(&broker, &file.to_string(), "--hash sha256", 0);
    assert!(report.contains("4 created") && report.contains("auth_mnesia[3]: the whole entry"), "{report}");
    for name in ["old", "salted", "unsalted", "bare"] {
        assert_moves_in(&broker, name, PASSWORD);
    }
}

#[test]
fn a_superuser_needs_the_option_and_a_second_import_keeps_userid_and_queue() {
    let broker = start();
    let file = format!("{EMQX_HEADER}\nbackend,{},,true\n", sha256(PASSWORD));
    let report = import(&broker, &file, "--hash sha256", 0);
    assert!(report.contains("--superusers grants it:\n  backend"), "{report}");
    assert_eq!(stored(&broker, "backend")["superuser"], false);
    broker.rest.change_user("backend", &json!({"userid": "chosen"}));
    assert_moves_in(&broker, "backend", PASSWORD);
    let connect = Connect::new(Version::V5, Link::Tcp, "worker").login("backend", PASSWORD).persistent(60);
    broker.connect(&connect).accepted().0.disconnect();

    let report = import(&broker, &file, "--hash sha256 --superusers", 0);
    assert!(report.contains("bypass the ACL:\n  backend"), "{report}");
    let user = stored(&broker, "backend");
    assert!(user["superuser"] == true && user["userid"] == "chosen", "{user}");
    assert!(broker.connect(&connect).accepted().1.session_present);
}

#[test]
fn an_unclear_file_changes_nothing_and_the_error_says_what_to_do() {
    let broker = start();
    let hash = sha256(PASSWORD);
    let emqx = format!("{EMQX_HEADER}\nann,{hash},salt,false\n");
    for (content, flags, expected) in [
        (emqx.as_str(), "", "with --hash"),
        (&emqx, "--hash sha256", "with --salt-position"),
        (&emqx, "--hash pbkdf2-sha256", "give --iterations"),
        (&emqx, "--hash sha512 --salt-position suffix", "the hash has 32 bytes, but its scheme gives 64"),
        (&emqx, "--hash bcrypt", "not a bcrypt hash"),
        (&emqx.replace("password_hash", "password"), "", "name the column `password_hash`"),
        (&format!("{MOSQUITTO_2_1}cut:$7$101$c2FsdA==$AAAA\n"), "", "line 4: the hash is damaged"),
        (&format!("login;secret\nann;{hash}\n"), "", "row 1 has the headings `login`, `secret`"),
        (&format!("ann,{hash}\n"), "", "holds values, not headings"),
        (&json!([{"login": "ann", "secret": hash}]).to_string(), "", "The fields are `login`, `secret`"),
        ("username,userid,password\nann,1,x\n", "--hash md5", "are for files of Mosquitto and EMQX"),
    ] {
        let error = import(&broker, content, flags, 2);
        assert!(error.contains(expected) && !error.contains(&hash), "{error}");
    }
    assert_eq!(broker.rest.get("/api/v1/users").json()["users"], json!([]));
}

#[test]
fn hashes_that_version_2_1_cannot_verify_wait_for_the_upgrade() {
    let broker = Broker::start(BrokerOptions::new().set("cluster.version_max", 1));
    assert!(import(&broker, MOSQUITTO_2_1, "", 2).contains("leave cluster version 1 first"));
}
