//! Runs the programs in `tests/clients/frameworks` against both brokers.

use std::fs::File;
use std::io::{Seek as _, read_to_string};
use std::process::Command;
use std::time::Duration;

use ciqadamq_tests::{BrokerOptions, happens_within, programs};

use super::server::RabbitMq;
use crate::amqp::site::Site;
use crate::rabbitmq::support::PASSWORD;

const PROGRAMS: [&str; 4] = ["nest_app.js", "faststream_app.py", "celery_app.py", "dramatiq_app.py"];
/// Longer than the Celery program's own waits, after which it stops its worker.
const PROGRAM_WAIT: Duration = Duration::from_secs(200);

#[test]
#[ignore = "needs RabbitMQ; run `cargo xtask rabbitmq`"]
fn frameworks_run_on_rabbitmq() {
    run_all(&RabbitMq::start().site());
}

#[test]
#[ignore = "needs the frameworks; run `cargo xtask rabbitmq`"]
fn frameworks_run_here() {
    let (_broker, site) = Site::start(BrokerOptions::new());
    run_all(&site);
}

fn run_all(site: &Site) {
    site.create_user("backend", [".*"; 3]);
    let url = format!("amqp://backend:{PASSWORD}@{}/%2F", site.amqp);
    let mut failed = Vec::new();
    for name in PROGRAMS {
        let mut program = if name.ends_with(".js") { programs::nest() } else { programs::framework_python() };
        match run(program.arg(programs::script(&format!("frameworks/{name}"))).arg(&url)) {
            Ok(()) => println!("{name}: ok"),
            Err(output) => {
                println!("{name}: FAILED\n{output}");
                failed.push(name);
            }
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
}

/// The error has the output of a program that fails or does not end.
fn run(program: &mut Command) -> Result<(), String> {
    let mut output: File = tempfile::tempfile().unwrap();
    let mut child = program.stdout(output.try_clone().unwrap()).stderr(output.try_clone().unwrap()).spawn().unwrap();
    if !happens_within(PROGRAM_WAIT, || child.try_wait().unwrap().is_some()) {
        child.kill().unwrap();
    }
    let status = child.wait().unwrap();
    if status.success() {
        return Ok(());
    }
    output.rewind().unwrap();
    Err(format!("{}{status}", read_to_string(output).unwrap()))
}
