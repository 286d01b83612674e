//! paho and MQTT.js as workers and phones. The programs are in `tests/clients/work`.

mod phone_clients;
mod workers;

use std::ops::Range;
use std::process::Command;

use ciqadamq_tests::{Script, programs};

use super::*;

#[derive(Clone, Copy)]
enum Library {
    Paho,
    MqttJs,
}

/// A work queue whose workers forward every message to bob.
struct Site {
    library: Library,
    broker: Broker,
    backend: Account,
    bob: Account,
}

impl Site {
    fn start(library: Library) -> Self {
        Self::on(Broker::start_default(), library)
    }

    fn on(broker: Broker, library: Library) -> Self {
        declare(&broker, &json!({}));
        Self { library, backend: broker.superuser("backend"), bob: broker.user("bob"), broker }
    }

    fn program(&self, name: &str, account: &Account) -> Command {
        let (mut command, extension) = match self.library {
            Library::Paho => (programs::paho(), "py"),
            Library::MqttJs => (programs::mqtt_js(), "js"),
        };
        command.arg(programs::script(&format!("work/{name}.{extension}"))).current_dir(self.broker.dir());
        command.env("MQTT_PORT", self.broker.tcp.port().to_string());
        command.env("MQTT_USER", &account.username).env("MQTT_PASSWORD", &account.password);
        command
    }

    /// With `HANG_AT`, the worker forwards so many messages, and hangs before it acknowledges the last.
    #[track_caller]
    fn worker(&self, variables: &[(&str, &str)]) -> Script {
        let mut command = self.program("worker", &self.backend);
        let mut worker = Script::start(command.env("QOS", "1").envs(variables.iter().copied()));
        assert_eq!(worker.line(), "granted 1");
        worker
    }

    /// Creates a user, and publishes its letters.
    #[track_caller]
    fn send(&self, userid: &str, count: usize) -> Client {
        let mut phone = self.broker.clean_client(&self.broker.user(userid), userid);
        phone.publish_burst(letters(userid, 0..count).iter().map(|text| Publish::new(TOPIC, text, 1)));
        phone
    }
}

fn letters(userid: &str, numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| json!([userid, number]).to_string()).collect()
}
