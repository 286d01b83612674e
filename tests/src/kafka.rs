//! A Kafka server with a new topic of four partitions, and its clients.

use std::env;
use std::io::{BufRead as _, BufReader, BufWriter, Write as _};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;

use crate::programs::{self, output};
use crate::{eventually_within, random_token};

/// The mock takes a whole session timeout for a rebalance.
pub const WAIT: Duration = Duration::from_secs(90);

/// A server that ends with the test.
pub struct Kafka {
    /// Its `host:port`.
    pub addr: String,
    /// The topic that the methods read and write, and the name of that topic's consumer group.
    pub topic: String,
    control: Script,
}

/// A record of the topic. No text may contain a tab or a line break.
#[derive(Debug, Default)]
pub struct Record {
    /// From 0 to 3.
    pub partition: usize,
    /// An empty key stands for none.
    pub key: String,
    /// Its payload.
    pub value: String,
    /// `name=value`, separated by spaces.
    pub headers: String,
}

/// A program that ends when its input does.
pub struct Script {
    child: Child,
    input: Option<BufWriter<ChildStdin>>,
}

impl Kafka {
    /// The server in `CIQADAMQ_KAFKA_SERVER`, or else a mock. An outage pauses the process in `CIQADAMQ_KAFKA_PID`.
    pub fn start() -> Self {
        let external =
            ["CIQADAMQ_KAFKA_SERVER", "CIQADAMQ_KAFKA_PID"].into_iter().map_while(|name| env::var(name).ok());
        Self::start_with(external.collect())
    }

    /// For a test that injects errors, or needs the proxy.
    pub fn start_mock() -> Self {
        Self::start_with(Vec::new())
    }

    fn start_with(external: Vec<String>) -> Self {
        let topic = format!("test-{}", random_token());
        let mut control = Script::start(python("kafka_server.py").arg(&topic).args(external));
        Self { addr: control.line(), topic, control }
    }

    /// Gives `kafka_server.py` a command, and waits until it is done.
    pub fn order(&mut self, command: &str) {
        self.control.send(command);
        self.control.flush();
        self.control.line();
    }

    /// `kafka_client.py` for the topic, with this command.
    pub fn client(&self, args: &[&str]) -> Command {
        let mut command = python("kafka_client.py");
        command.args([&self.addr, &self.topic]).args(args);
        command
    }

    /// Writes records, and waits until the server has them.
    pub fn write(&self, records: impl IntoIterator<Item = Record>) {
        self.write_compressed("lz4", records);
    }

    /// Like [`Self::write`], with this `compression.type`.
    pub fn write_compressed(&self, codec: &str, records: impl IntoIterator<Item = Record>) {
        let mut writer = Script::start(&mut self.client(&["write", codec]));
        records.into_iter().for_each(|record| writer.write(&record));
        writer.finish();
    }

    /// All records, once they have this many different values.
    pub fn read(&self, count: usize) -> Vec<Record> {
        self.reader(count)()
    }

    /// Like [`Self::read`], for use on another thread.
    pub fn reader(&self, count: usize) -> impl FnOnce() -> Vec<Record> + Send + use<> {
        let mut client = self.client(&["read", &count.to_string()]);
        let parse = |line: &str| {
            let [partition, key, value, headers] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line}") };
            Record {
                partition: partition.parse().unwrap(),
                key: key.into(),
                value: value.into(),
                headers: headers.into(),
            }
        };
        move || output(&mut client).lines().map(parse).collect()
    }

    /// Waits until the topic's group has offsets for so many partitions, with this sum.
    #[track_caller]
    pub fn wait_for_offsets(&self, partitions: usize, sum: usize) {
        let expected = format!("{partitions} {sum}");
        eventually_within(WAIT, &format!("the offsets are {expected}"), || {
            let is_reached = self.offsets() == expected;
            // Poll slowly, because each query starts a program.
            std::thread::sleep(Duration::from_millis(if is_reached { 0 } else { 1000 }));
            is_reached.then_some(())
        });
    }

    /// The number of partitions that have an offset, and the sum of those.
    pub fn offsets(&self) -> String {
        output(&mut self.client(&["offsets", &self.topic])).trim().into()
    }
}

impl Record {
    /// A record without headers.
    pub fn new(partition: usize, key: impl ToString, value: impl ToString) -> Self {
        Self { partition, key: key.to_string(), value: value.to_string(), headers: String::new() }
    }
}

impl Script {
    /// Starts a program with pipes for its input and output.
    pub fn start(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        Self { input: child.stdin.take().map(BufWriter::new), child }
    }

    /// Gives a record to the command `write` of `kafka_client.py`.
    pub fn write(&mut self, Record { partition, key, value, headers }: &Record) {
        self.send(&format!("{partition}\t{key}\t{value}\t{headers}"));
    }

    /// Sends the buffered input.
    pub fn flush(&mut self) {
        self.input.as_mut().unwrap().flush().unwrap();
    }

    /// The scripts print a line only when they are asked for one, so no buffer holds the next.
    pub fn line(&mut self) -> String {
        let mut line = String::new();
        BufReader::new(self.child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        line.strip_suffix('\n').expect("the script has failed").into()
    }

    /// Closes the input, and waits until the program has succeeded.
    pub fn finish(mut self) {
        self.input = None;
        assert!(self.child.wait().unwrap().success());
    }

    fn send(&mut self, line: &str) {
        writeln!(self.input.as_mut().unwrap(), "{line}").unwrap();
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        self.input = None;
        // The process may have been reaped already.
        self.child.wait().ok();
    }
}

/// A command that runs one of the Kafka scripts in `tests/clients`.
pub fn python(script: &str) -> Command {
    let mut command = programs::kafka_python();
    command.arg(programs::script(script));
    command
}
