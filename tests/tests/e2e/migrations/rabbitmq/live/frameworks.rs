//! Runs the programs in `tests/clients/frameworks` against both brokers.

use std::io::{Seek as _, read_to_string};
use std::process::Command;
use std::time::Duration;
use std::{env, thread};

use ciqadamq_tests::rabbitmq::{PASSWORD, RabbitMq, Site};
use ciqadamq_tests::{BrokerOptions, happens_within, programs};

const PROGRAMS: [&str; 4] = ["nest_app.js", "faststream_app.py", "celery_app.py", "dramatiq_app.py"];
/// Longer than the Celery program's own waits, after which it stops its worker.
const PROGRAM_WAIT: Duration = Duration::from_secs(200);
/// Longer than the `x-expires` of the Symfony program's delay queue.
const LONG_STOP: Duration = Duration::from_secs(45);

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

#[test]
#[ignore = "needs RabbitMQ; run `cargo xtask rabbitmq`"]
fn celery_schedules_tasks_on_rabbitmq() {
    run_celery_scheduling(&RabbitMq::start().site());
}

#[test]
#[ignore = "needs Celery; run `cargo xtask rabbitmq`"]
fn celery_schedules_tasks_here() {
    let (_broker, site) = Site::start(BrokerOptions::new().set("rabbitmq.amqp_product", "RabbitMQ"));
    run_celery_scheduling(&site);
}

#[test]
#[ignore = "needs RabbitMQ; run `cargo xtask rabbitmq`"]
fn symfony_keeps_delayed_jobs_across_a_long_stop_on_rabbitmq() {
    let mut rabbit = RabbitMq::start();
    run_symfony(&rabbit.site(), || rabbit.stop_for(LONG_STOP));
}

#[test]
#[ignore = "needs Symfony; run `cargo xtask rabbitmq`"]
fn symfony_keeps_delayed_jobs_across_a_long_stop_here() {
    let (mut broker, site) = Site::start(BrokerOptions::new());
    run_symfony(&site, || {
        broker.sigterm();
        thread::sleep(LONG_STOP);
        broker.start_again();
    });
}

fn run_celery_scheduling(site: &Site) {
    let url = create_backend(site);
    // Celery 5.7 asks RabbitMQ 4 for no global prefetch, so its worker stalls there too.
    let mut older = Command::new(env::var_os("CIQADAMQ_CELERY_5_5_PYTHON").expect("run `cargo xtask rabbitmq`"));
    older.env("PYTHONDONTWRITEBYTECODE", "1");
    run_scenario(older, "celery_scheduling.py", &url, "due_later");
    for scenario in ["delay_queues", "priorities"] {
        run_scenario(programs::framework_python(), "celery_scheduling.py", &url, scenario);
    }
}

fn run_symfony(site: &Site, stop: impl FnOnce()) {
    let url = create_backend(site);
    run_scenario(programs::find("php"), "symfony_app.php", &url, "send");
    stop();
    run_scenario(programs::find("php"), "symfony_app.php", &url, "receive");
}

fn run_scenario(mut interpreter: Command, name: &str, url: &str, scenario: &str) {
    interpreter.arg(programs::script(&format!("frameworks/{name}"))).arg(url).env("SCENARIO", scenario);
    run(&mut interpreter).unwrap_or_else(|output| panic!("{name}, {scenario}: {output}"));
}

/// Returns its AMQP URL.
fn create_backend(site: &Site) -> String {
    site.create_user("backend", [".*"; 3]);
    format!("amqp://backend:{PASSWORD}@{}/%2F", site.amqp)
}

fn run_all(site: &Site) {
    let url = create_backend(site);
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
    let mut output = tempfile::tempfile().unwrap();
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
