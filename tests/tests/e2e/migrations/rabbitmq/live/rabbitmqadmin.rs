//! rabbitmqadmin v2 against our management API.

use std::env;
use std::process::Command;

use ciqadamq_tests::amqp::{Confirm, Message, Queue};
use ciqadamq_tests::rabbitmq::{ADMIN, PASSWORD, Site, login};
use ciqadamq_tests::{Broker, BrokerOptions};

struct Node {
    broker: Broker,
    site: Site,
}

impl Node {
    fn start() -> Self {
        let (broker, site) = Site::start(BrokerOptions::new());
        Self { broker, site }
    }

    /// Runs a command, whose words are separated by spaces, and returns its output.
    #[track_caller]
    fn admin(&self, line: &str) -> String {
        let mut command = Command::new(env::var_os("CIQADAMQ_RABBITMQADMIN").expect("run `cargo xtask rabbitmq`"));
        // It would otherwise read the caller's configuration file and proxy settings.
        command.env_clear().env("HOME", self.broker.dir());
        command.args(["--host", "127.0.0.1", "--port", &self.site.api.0.port().to_string()]);
        command.args(["--username", ADMIN, "--password", PASSWORD]).args(line.split(' '));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    #[track_caller]
    fn lists(&self, line: &str, text: &str) {
        let output = self.admin(line);
        assert!(output.contains(text), "{line} does not show {text}:\n{output}");
    }

    /// Imports this node's export into the node itself and into a new one, which it returns.
    fn export_and_import(&self) -> Self {
        let file = self.broker.dir().join("export.json");
        self.admin(&format!("definitions export --file {}", file.display()));
        let other = Self::start();
        for node in [self, &other] {
            node.admin(&format!("definitions import --file {}", file.display()));
        }
        other
    }

    #[track_caller]
    fn logs_in(&self, name: &str) {
        self.site.connect(&login(name, name)).disconnect();
        self.site.log_in(name).unwrap().close();
        assert_eq!(self.broker.connect(&login(name, name).login(name, "wrong")).refused(), 0x86);
    }
}

#[test]
#[ignore = "needs rabbitmqadmin v2; run `cargo xtask rabbitmq`"]
fn declared_users_still_log_in_after_an_export_and_an_import() {
    let old = Node::start();
    let users = [("sha256-user", "SHA256"), ("sha512-user", "SHA512")];
    for (name, algorithm) in users {
        old.admin(&format!("users declare --name {name} --password {PASSWORD} --hashing-algorithm {algorithm}"));
        old.admin(&format!("permissions declare --user {name} --configure .* --write .* --read .*"));
        old.lists("users list", name);
        old.lists("permissions list", name);
    }
    // A login replaces the imported hash, so the export has one user of each kind.
    old.logs_in(users[0].0);
    let new = old.export_and_import();
    for (name, _) in users {
        old.logs_in(name);
        // The export withholds the hashes, so another broker gets the users without their passwords.
        new.lists("permissions list", name);
        assert!(new.site.log_in(name).is_err());
    }
    old.admin("users delete --name sha256-user");
    assert!(old.site.log_in("sha256-user").is_err());
}

#[test]
#[ignore = "needs rabbitmqadmin v2; run `cargo xtask rabbitmq`"]
fn queues_and_bindings_are_declared_listed_moved_and_deleted() {
    let binding = "--source amq.topic --destination-type queue --destination inbox --routing-key chatsync.#";
    let message = Message::new("chatsync.u1", "x");
    let old = Node::start();
    old.admin("queues declare --name inbox --type quorum --durable true");
    old.admin(&format!("bindings declare {binding}"));
    let mut backend = old.site.backend();
    assert_eq!(backend.publish(&message), Ok(Confirm::Routed));
    old.lists("queues list", "inbox");
    old.lists("queues show --name inbox", "quorum");
    old.lists("bindings list", "chatsync.#");
    old.lists("connections list", ADMIN);
    old.lists("nodes list", "@");
    old.admin("show overview");
    old.admin("health_check local_alarms");

    let new = old.export_and_import();
    assert_eq!(new.site.backend().publish(&message), Ok(Confirm::Routed));
    assert_eq!(backend.declare(&Queue::quorum("inbox")).unwrap().messages, 1);

    old.admin("queues purge --name inbox");
    assert_eq!(backend.get("inbox", true), Ok(None));
    old.admin(&format!("bindings delete {binding}"));
    assert_eq!(backend.publish(&message), Ok(Confirm::Returned));
    old.admin("queues delete --name inbox");
    backend.expect_channel_close(404, |backend| backend.inspect("inbox"));
}
