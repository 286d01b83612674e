//! Log lines for systemd's journal.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;

use ciqadamq_tests::{Broker, BrokerOptions, WAIT, command, happens_within};

const WARNING: &str = "the ACL is off";

#[test]
fn lines_have_a_priority_only_if_the_journal_reads_them() {
    let mut broker = Broker::start(BrokerOptions::new().set("acl.enabled", false).env("JOURNAL_STREAM", "0:0"));
    broker.sigterm();
    assert!(broker.log().contains(WARNING) && !broker.log().contains("<4>"));

    let path = broker.dir().join("journal");
    let journal = File::create(&path).unwrap();
    let metadata = journal.metadata().unwrap();
    let mut serve = command(broker.dir());
    serve.arg("--config").arg(broker.config()).env("JOURNAL_STREAM", format!("{}:{}", metadata.dev(), metadata.ino()));
    let mut child = serve.stdout(journal).spawn().unwrap();
    let log = || fs::read_to_string(&path).unwrap();
    let has_warning =
        happens_within(WAIT, || log().lines().any(|line| line.starts_with("<4>") && line.contains(WARNING)));
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(has_warning && log().contains("<6>"), "{}", log());
}

#[test]
fn each_line_of_a_configuration_error_has_a_priority() {
    let dir = tempfile::tempdir().unwrap();
    // The pepper is the sample's placeholder.
    fs::write(dir.path().join("config.toml"), "[auth]\npepper = 'openssl rand -hex 32'\nhash_queue = 0\n").unwrap();
    let path = dir.path().join("journal");
    let journal = File::create(&path).unwrap();
    let metadata = journal.metadata().unwrap();
    let mut serve = command(dir.path());
    serve.env("JOURNAL_STREAM", format!("{}:{}", metadata.dev(), metadata.ino())).stderr(journal);
    assert!(!serve.status().unwrap().success());
    let log = fs::read_to_string(&path).unwrap();
    assert!(log.contains("auth.pepper") && log.contains("auth.hash_queue"), "{log}");
    assert!(log.lines().all(|line| line.starts_with("<3>")), "{log}");
}

#[test]
fn a_start_logs_no_warning_of_the_http_library() {
    let log = Broker::start_default().log();
    assert!(log.contains("REST API listens") && !log.contains("salvo"), "{log}");
}
