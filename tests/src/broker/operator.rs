//! What an operator does with a running broker: commands, reloads and a look at the log.

use std::fs;

use crate::programs::text;
use crate::{Broker, Signal, eventually};

impl Broker {
    /// Runs a command with the node's configuration, checks its exit code, and returns its output and its errors.
    /// `line` is split at spaces.
    #[track_caller]
    pub fn cli(&self, line: &str, code: i32) -> String {
        let output = self.run(&["--config", "ciqadamq.toml"].into_iter().chain(line.split(' ')).collect::<Vec<_>>());
        assert_eq!(output.status.code(), Some(code), "{line}: {}", text(&output));
        text(&output)
    }

    /// Makes these replacements in the configuration file, sends SIGHUP, and waits for a new log line with the text
    /// `expected`.
    #[track_caller]
    pub fn reload(&self, edits: &[(&str, &str)], expected: &str) {
        let config =
            edits.iter().fold(fs::read_to_string(self.config()).unwrap(), |text, (old, new)| text.replace(old, new));
        fs::write(self.config(), config).unwrap();
        self.expect_log(expected, || self.signal(Signal::Hangup));
    }

    /// Runs `cause`, and waits for a new log line with this text.
    #[track_caller]
    pub fn expect_log(&self, text: &str, cause: impl FnOnce()) {
        let before = self.log().matches(text).count();
        cause();
        eventually(text, || (self.log().matches(text).count() > before).then_some(()));
    }

    /// Checks that none of these secrets appears in the broker's log, command output or API responses.
    #[track_caller]
    pub fn assert_hides(&self, secrets: &[&str]) {
        let config = self.config().display().to_string();
        let mut said = vec![("log", self.log())];
        for args in [&["secrets", "check"][..], &["check-config", "--print"]] {
            let output = self.run(&[args, &["--config", &config]].concat());
            said.push(("command", text(&output)));
        }
        for path in ["/ready", "/metrics", "/api/v1/cluster", "/api/v1/openapi.json"] {
            let response = self.rest.get(path);
            assert_eq!(response.status, 200, "{path}: {}", response.text());
            said.push((path, response.text()));
        }
        for (place, text) in said {
            for secret in secrets {
                assert!(!text.contains(secret), "{place} shows a secret:\n{}", text.replace(secret, "(here)"));
            }
        }
    }
}
