//! The consumer of the Kafka topic that the egress writes. It forwards through the REST API.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;

use ciqadamq_tests::{kafka, request};
use serde_json::json;

use super::{Forwarded, handle};
use crate::actor::{Ended, Node, POLL, RETRY, Role};
use crate::week::ledger::Ledger;
use crate::week::letters::{Address, Backend, Letter};
use crate::week::site::Site;

const PARTITIONS: usize = 4;

pub struct Worker {
    server: String,
    topic: String,
    /// The next record of each partition. The worker keeps these itself, because the mock's groups rebalance slowly.
    offsets: [u64; PARTITIONS],
    /// The first of them gets the next request.
    apis: Vec<SocketAddr>,
    ledger: Arc<Ledger>,
}

/// A running `kafka_follower.py`.
pub struct Follower {
    child: Child,
    lines: Receiver<String>,
    /// The record that no node has taken yet.
    unfinished: Option<String>,
    bearer: String,
}

impl Worker {
    pub fn new(site: &Site, ledger: Arc<Ledger>) -> Self {
        Self {
            server: site.kafka.addr.clone(),
            topic: site.kafka.topic.clone(),
            offsets: [0; PARTITIONS],
            apis: site.nodes.iter().map(|node| node.api).collect(),
            ledger,
        }
    }

    /// Fails if the node is down or unavailable.
    fn forward(&self, letter: &Letter, value: &str, headers: &[&str], bearer: &str) -> Result<Forwarded, Ended> {
        let pairs: Vec<_> = headers.iter().map(|header| header.split_once('=').unwrap()).collect();
        let to = &letter.draft.to;
        let mut body =
            json!({"topic": to.topic(), "payload": value, "qos": 1, "properties": {"user_properties": pairs}});
        if let Address::Room(members) = to {
            body["userids"] = json!(members);
        }
        let headers = [("Authorization", bearer), ("Content-Type", "application/json")];
        match request(self.apis[0], "POST", "/api/v1/publish", &headers, Some(body.to_string().as_bytes())) {
            Ok(response) if response.status == 200 => Ok(Forwarded::Taken),
            Ok(response) if response.status != 503 => {
                Ok(Forwarded::Refused(format!("HTTP {} {}", response.status, response.text())))
            }
            _ => Err(Ended::Judged),
        }
    }
}

impl Role for Worker {
    type Connection = Follower;

    fn connect(&mut self, _: &Node, token: &str) -> Result<Follower, Ended> {
        let mut command = kafka::python("kafka_follower.py");
        command.args([&self.server, &self.topic]);
        command.args(self.offsets.map(|offset| offset.to_string()));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut output = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
        let (sender, lines) = mpsc::sync_channel(0);
        let follower = Follower { child, lines, unfinished: None, bearer: format!("Bearer {token}") };
        output.next().expect("kafka_follower.py has failed");
        // The thread ends with the program, or when the follower is dropped.
        thread::spawn(move || output.try_for_each(|line| sender.send(line)));
        Ok(follower)
    }

    fn work(&mut self, follower: &mut Follower) -> Result<(), Ended> {
        let line = match follower.unfinished.take().map_or_else(|| follower.lines.recv_timeout(POLL), Ok) {
            Ok(line) => line,
            Err(RecvTimeoutError::Timeout) => return Ok(()),
            Err(RecvTimeoutError::Disconnected) => panic!("kafka_follower.py has failed"),
        };
        let fields: Vec<_> = line.split('\t').collect();
        let [partition, offset, value, headers @ ..] = fields.as_slice() else { panic!("no record: {line}") };
        let forward = |letter: &Letter| self.forward(letter, value, headers, &follower.bearer);
        if handle(Backend::Kafka, value.as_bytes(), &self.ledger, forward).is_ok() {
            self.offsets[partition.parse::<usize>().unwrap()] = offset.parse::<u64>().unwrap() + 1;
        } else {
            follower.unfinished = Some(line);
            self.apis.rotate_left(1);
            thread::sleep(RETRY);
        }
        Ok(())
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        // The program may have ended already.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
