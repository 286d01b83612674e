//! The memory that `check-config` prints for a site. All results are bytes.

use std::process::Command;

use anyhow::Context as _;

use super::site::{MB, Site};
use crate::mqtt::ANSWER;
use crate::process;

pub struct Estimate(String);

impl Estimate {
    pub fn of(site: &Site) -> anyhow::Result<Self> {
        let mut command = Command::new(&site.binary);
        command.args(["check-config", "--config", "ciqadamq.toml"]).current_dir(site.broker.node_dir(0)).env_clear();
        Ok(Self(process::output(&mut command, ANSWER)?))
    }

    /// A full store without rooms and events.
    pub fn usual_store(&self) -> anyhow::Result<f64> {
        self.size_before("if each message waits")
    }

    pub fn largest_store(&self) -> anyhow::Result<f64> {
        self.size_before("with rooms")
    }

    /// A node without its store.
    pub fn node(&self, sessions: usize, connections: usize) -> anyhow::Result<f64> {
        let sessions = sessions as f64 * self.size_before("for each session")?;
        let connections = connections as f64 * self.size_before("for each connection")?;
        Ok(self.size_before("for the node")? + sessions + connections)
    }

    /// The addition for messages that wait in a work queue.
    pub fn work_queue(&self, messages: u32) -> anyhow::Result<f64> {
        Ok(f64::from(messages) / 1e6 * self.size_before("of memory for each million")?)
    }

    fn size_before(&self, phrase: &str) -> anyhow::Result<f64> {
        let read = || {
            let mut words = self.0.split_once(phrase)?.0.split_whitespace().rev();
            let unit = match words.next()? {
                "kB" => 1e3,
                "MB" => MB,
                "GB" => 1e9,
                _ => return None,
            };
            Some(words.next()?.parse::<f64>().ok()? * unit)
        };
        read().with_context(|| format!("check-config prints no size before `{phrase}`: {}", self.0))
    }
}
