//! Unmodified management tools against three nodes.

use std::process::Command;
use std::{env, fs};

use ciqadamq_tests::rabbitmq::{ADMIN, Management, PASSWORD, RabbitMq, login, start_cluster};
use ciqadamq_tests::vault::OpenBao;
use ciqadamq_tests::{Broker, programs};
use serde_json::json;

#[test]
#[ignore = "needs RabbitMQ and its tools; run `cargo xtask rabbitmq`"]
fn each_tool_creates_and_deletes_a_user_on_each_of_three_nodes() {
    let download = RabbitMq::start().api.send(None, "GET", "/cli/rabbitmqadmin", "");
    assert_eq!(download.status, 200, "this RabbitMQ does not serve rabbitmqadmin");
    let ((cluster, apis), bao) = (start_cluster(), OpenBao::start());
    let script = cluster[1].dir().join("rabbitmqadmin");
    fs::write(&script, download.body).unwrap();
    for (api, other_node) in apis.into_iter().zip([2, 3, 1]) {
        let (broker, url) = (&cluster[other_node], format!("http://{}", api.0));

        let rabbitmqadmin = |command: &str| {
            let target = ["-H", "127.0.0.1", "-P", &api.0.port().to_string(), "-u", ADMIN, "-p", PASSWORD];
            run(python().arg(&script).args(target).args(command.split(' ')));
        };
        rabbitmqadmin(&format!("declare user name=a password={PASSWORD} tags="));
        rabbitmqadmin("declare permission vhost=/ user=a configure=.* write=.* read=.*");
        connects_until(broker, "a", PASSWORD, || {
            ["list users", "list connections", "show overview", "delete user name=a"]
                .into_iter()
                .for_each(rabbitmqadmin);
        });

        let amqpstorm = |action: &str| {
            run(python().arg(programs::script("amqpstorm_user.py")).args([&url, ADMIN, PASSWORD, action, "b"]))
        };
        amqpstorm("create");
        connects_until(broker, "b", PASSWORD, || amqpstorm("delete"));

        lease_and_revoke(&bao, api, broker);
    }
}

fn lease_and_revoke(bao: &OpenBao, api: Management, broker: &Broker) {
    let mount = format!("rabbitmq{}", api.0.port());
    bao.call("POST", &format!("sys/mounts/{mount}"), &json!({"type": "rabbitmq"}));
    let connection = json!({"connection_uri": format!("http://{}", api.0), "username": ADMIN, "password": PASSWORD});
    bao.call("POST", &format!("{mount}/config/connection"), &connection);
    let role = json!({
        "vhosts": json!({"/": {"configure": ".*", "write": ".*", "read": ".*"}}).to_string(),
        "vhost_topics": json!({"/": {"amq.topic": {"write": "", "read": "^news"}}}).to_string(),
    });
    bao.call("POST", &format!("{mount}/roles/device"), &role);
    let lease = bao.call("GET", &format!("{mount}/creds/device"), &json!({}));
    let [name, password] = ["username", "password"].map(|key| lease["data"][key].as_str().unwrap());
    let mut reader = broker.connect(&login(name, &mount).login(name, password)).accepted().0;
    assert_eq!(reader.try_subscribe(&[("news/#", 1), ("#", 1)]), [1, 0x87]);
    connects_until(broker, name, password, || {
        bao.call("POST", "sys/leases/revoke", &json!({"lease_id": lease["lease_id"], "sync": true}));
    });
}

fn connects_until(broker: &Broker, name: &str, password: &str, delete: impl FnOnce()) {
    let connect = login(name, name).login(name, password);
    let mut client = broker.connect(&connect).accepted().0;
    delete();
    client.expect_closed();
    assert_eq!(broker.connect(&connect).refused(), 0x86);
}

fn python() -> Command {
    let mut python = Command::new(env::var_os("CIQADAMQ_AMQPSTORM").expect("run `cargo xtask rabbitmq`"));
    python.env("no_proxy", "127.0.0.1");
    python
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}
