//! Removes payloads and the values of properties from the log records of the Kafka bridges.

use log::{Level, Log, Metadata, Record};

const BRIDGES: [&str; 2] = ["rmqtt_bridge_egress_kafka", "rmqtt_bridge_ingress_kafka"];

/// Passes the records of all other crates on unchanged.
pub(super) struct Redacting<L>(pub(super) L);

impl<L: Log> Log for Redacting<L> {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.0.enabled(metadata)
    }

    fn log(&self, record: &Record<'_>) {
        if !BRIDGES.iter().any(|bridge| record.target().starts_with(bridge)) {
            return self.0.log(record);
        }
        // Their debug records show each message with its key and headers.
        if record.level() <= Level::Info {
            let text: String = redact(record.args().to_string());
            self.0.log(&Record::builder().metadata(record.metadata().clone()).args(format_args!("{text}")).build());
        }
    }

    fn flush(&self) {
        self.0.flush();
    }
}

fn redact(mut text: String) -> String {
    // The record of a failed delivery goes first, because a client chooses its topic.
    if let Some(record) = text.find(", message: ") {
        text.truncate(record);
    }
    // Any property may be a secret, if only because its name is misspelt.
    if let Some((property, _value)) = text.split_once('=')
        && !property.trim().contains(' ')
    {
        return format!("{property}=<redacted>");
    }
    if let Some((context, details)) = text.split_once("Client config error: ") {
        let name: Option<&str> = details.split_once(" property").and_then(|(_, rest)| rest.split('"').nth(1));
        let name: String = name.map(|name| format!(" `{name}`")).unwrap_or_default();
        return format!("{context}unknown or invalid Kafka property{name}");
    }
    text
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[derive(Default)]
    struct Lines(Mutex<String>);

    impl Log for Lines {
        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }

        fn log(&self, record: &Record<'_>) {
            self.0.lock().push_str(&record.args().to_string());
        }

        fn flush(&self) {}
    }

    fn logged(target: &str, level: Level, text: &str) -> String {
        let lines = Lines::default();
        Redacting(&lines).log(&Record::builder().target(target).level(level).args(format_args!("{text}")).build());
        lines.0.into_inner()
    }

    #[test]
    fn the_bridges_log_neither_payloads_nor_the_values_of_properties() {
        for (level, text, expected) in [
            (
                Level::Error,
                "out delivery error: QueueFull, message: OwnedMessage { payload: Some([104, 105]), topic: \"Client config error: \" }",
                "out delivery error: QueueFull",
            ),
            (
                Level::Error,
                "start bridge error, Client config error: No such configuration property: \"pasword\" pasword hunter2, message: x",
                "start bridge error, unknown or invalid Kafka property `pasword`",
            ),
            (Level::Info, "sasl.pasword=hunter2=", "sasl.pasword=<redacted>"),
            (Level::Debug, "key: None, payload: Some(\"hi\")", ""),
            (Level::Warn, "Error while committing offsets: code=7", "Error while committing offsets: code=7"),
        ] {
            for bridge in BRIDGES {
                assert_eq!(logged(&format!("{bridge}::bridge"), level, text), expected);
            }
            assert_eq!(logged("sled", level, text), text);
        }
    }
}
