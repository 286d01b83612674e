//! A file of rmqtt-acl that has no rules, at the start and at a reload.

use std::fs;

use ciqadamq_tests::{Broker, BrokerOptions, Response, Rest, Version, eventually};

const OWN_TOPICS: &str = r#"rules = [["allow", "all", "pubsub", ["home/%u/#"]]]"#;
const HOMES: [(&str, u8); 2] = [("home/ann/#", 1), ("home/bob/#", 1)];
const WITHOUT_RULES: [&str; 6] = [
    "",
    "# rules = [['allow', 'all', 'pubsub', ['home/%u/#']]]\n",
    "rule = [['allow', 'all', 'pubsub', ['home/%u/#']]]",
    "[acl]\nrules = [['allow', 'all', 'pubsub', ['home/%u/#']]]",
    "priority = 10",
    "rules = []",
];

fn without_acl() -> BrokerOptions {
    BrokerOptions::new().set("acl.enabled", false)
}

fn write_rules(broker: &Broker, text: &str) {
    fs::write(broker.dir().join("plugins/rmqtt-acl.toml"), text).unwrap();
}

/// Whether `check-config` succeeds, and what it prints.
fn check_config(broker: &Broker, flags: &[&str]) -> (bool, String) {
    let config = broker.config();
    let output = broker.run(&[&["check-config", "--config", config.to_str().unwrap()], flags].concat());
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Asks rmqtt-http-api to load the plugin, or to reload its file.
fn order(api: &Rest, action: &str) -> Response {
    api.wait_listening();
    let node = api.get("/api/v1/nodes").json()[0]["node_id"].take();
    api.call("PUT", &format!("/api/v1/plugins/{node}/rmqtt-acl/{action}"), None)
}

#[test]
fn without_the_built_in_acl_a_file_without_rules_stops_the_start() {
    let mut broker = Broker::start_with_plugin(without_acl(), "rmqtt-acl", OWN_TOPICS);
    broker.kill9();
    let enable = ["--enable", "rmqtt-acl"];
    for text in WITHOUT_RULES {
        write_rules(&broker, text);
        let (is_ok, printed) = check_config(&broker, &enable);
        let is_explained = printed.contains("rmqtt-acl.toml") && printed.contains("To allow every topic, write");
        assert!(!is_ok && is_explained, "{text}: {printed}");
        assert_eq!(printed.contains("did you mean `rules`?"), text.starts_with("rule ="), "{printed}");
        assert!(check_config(&broker, &[]).0, "the file of a disabled plugin does not matter");
    }
    write_rules(&broker, "");
    broker.spawn();
    let error = broker.wait_ready().unwrap_err();
    assert!(error.contains("the broker ended") && error.contains("the file has no `rules`"), "{error}");

    fs::remove_file(broker.dir().join("plugins/rmqtt-acl.toml")).unwrap();
    let (is_ok, printed) = check_config(&broker, &enable);
    assert!(!is_ok && printed.contains("needs rmqtt-acl.toml"), "{printed}");

    write_rules(&broker, r#"rules = [["deny", "all"]]"#);
    assert!(check_config(&broker, &enable).0);
    write_rules(&broker, r#"rules = [["allow", "all", "pubsub"]]"#);
    broker.start_again();
    assert!(broker.client(&broker.user("ann"), Version::V5, "phone").may_subscribe("home/bob/#"));
}

#[test]
fn the_built_in_acl_counts_only_while_its_plugin_runs() {
    let broker = Broker::start_with_plugin(BrokerOptions::new(), "rmqtt-acl", "# no rules yet");
    assert!(broker.log().contains("the file has no `rules`"));
    assert!(!broker.client(&broker.user("ann"), Version::V5, "phone").may_subscribe("chat/bob/#"));
    let (is_ok, printed) = check_config(&broker, &["--enable", "rmqtt-acl", "--disable", "ciqadamq-topic-acl"]);
    assert!(!is_ok && printed.contains("the built-in ACL is off"), "{printed}");
}

#[test]
fn a_reload_refuses_what_the_start_refuses_and_keeps_the_rules() {
    let (options, api) = Rest::http_api(without_acl());
    let broker = Broker::start_with_plugin(options, "rmqtt-acl", OWN_TOPICS);
    let mut phone = broker.client(&broker.create("ann", "ann", false, false), Version::V5, "phone");
    for text in WITHOUT_RULES.into_iter().chain(["rules = [['allow', { usr = 'bob' }, 'pubsub']]"]) {
        write_rules(&broker, text);
        assert_eq!(order(&api, "config/reload").status, 503, "{text}");
    }
    assert!(broker.log().contains("the rules of rmqtt-acl were not loaded"));
    assert_eq!(phone.try_subscribe(&HOMES), [1, 0x80]);

    write_rules(&broker, &OWN_TOPICS.replace("%u", "+"));
    assert_eq!(order(&api, "config/reload").status, 200);
    eventually("the new rules apply", || (phone.try_subscribe(&HOMES) == [1, 1]).then_some(()));
}

#[test]
fn a_later_load_of_the_plugin_needs_rules_too() {
    let (options, api) = Rest::http_api(without_acl().set("plugins.dir", "plugins"));
    let broker = Broker::start_with_files(options, |dir| {
        fs::create_dir(dir.join("plugins")).unwrap();
        fs::write(dir.join("plugins/rmqtt-acl.toml"), "").unwrap();
    });
    assert_eq!(order(&api, "load").status, 503);
    write_rules(&broker, OWN_TOPICS);
    assert_eq!(order(&api, "load").status, 200);
    let mut phone = broker.client(&broker.create("ann", "ann", false, false), Version::V5, "phone");
    assert_eq!(phone.try_subscribe(&HOMES), [1, 0x80]);
}
