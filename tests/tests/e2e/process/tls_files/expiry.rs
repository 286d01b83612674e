//! Certificates that have expired, will expire, or are not valid yet.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ciqadamq_tests::{Broker, BrokerOptions, Host, Signal, eventually, free_addresses, programs};
use rcgen::{CertificateParams, KeyPair, date_time_ymd};

use super::serving::install;

const DAY: i64 = 86_400;
const EXPIRY: &str = "ciqadamq_certificate_expiry_timestamp_seconds";
const FAILED: &str = "ciqadamq_certificate_reload_failed";

struct Certificate {
    files: [(&'static str, String); 2],
    expiry: f64,
}

/// A certificate that is valid between these days, counted from now.
fn issue(from: i64, until: i64) -> Certificate {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64;
    let date = |days: i64| date_time_ymd(1970, 1, 1) + Duration::from_secs((now + days * DAY) as u64);
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.not_before = date(from);
    params.not_after = date(until);
    let key = KeyPair::generate().unwrap();
    let files = [("cert", params.self_signed(&key).unwrap().pem()), ("key", key.serialize_pem())];
    Certificate { files, expiry: (now + until * DAY) as f64 }
}

fn start(options: BrokerOptions, certificate: &Certificate) -> (Broker, SocketAddr) {
    let [addr] = free_addresses();
    let options =
        options.set("mqtt.tls_addr", addr.to_string()).set("mqtt.tls_cert", "cert").set("mqtt.tls_key", "key");
    (Broker::start_with_files(options, |dir| install(dir, &certificate.files)), addr)
}

#[track_caller]
fn assert_in_use(broker: &Broker, addr: SocketAddr, certificate: &Certificate) {
    let shown = programs::find("openssl").args(["s_client", "-connect", &addr.to_string()]).output().unwrap();
    assert!(String::from_utf8_lossy(&shown.stdout).contains(certificate.files[0].1.trim()), "another one is served");
    assert_eq!(broker.rest.metric(EXPIRY, &["mqtt.tls_cert"]), certificate.expiry);
}

#[test]
fn the_check_and_the_start_warn_about_dates() {
    for (from, until, expected) in
        [(-90, -1, "that expired at"), (-80, 10, "that expires at"), (1, 90, "that is not valid before")]
    {
        let certificate = issue(from, until);
        let (broker, addr) = start(BrokerOptions::new(), &certificate);
        let warning = format!("mqtt.tls_cert: `cert` has a certificate {expected}");
        assert!(broker.cli("check-config", 0).contains(&format!("warning: {warning}")));
        assert!(broker.log().lines().any(|line| line.contains("WARN") && line.contains(&warning)), "{}", broker.log());
        assert_in_use(&broker, addr, &certificate);
    }
    let (broker, _) = start(BrokerOptions::new(), &issue(-60, 30));
    assert!(!broker.cli("check-config", 0).contains("certificate"));
}

#[test]
fn a_failed_renewal_keeps_the_valid_certificate_and_sets_the_metric() {
    let valid = issue(-1, 90);
    let (broker, addr) = start(BrokerOptions::new(), &valid);
    assert!(broker.rest.get("/metrics").text().contains(&format!("{FAILED}{{key=\"mqtt.tls_cert\"}} 0")));
    let other_key = [valid.files[0].clone(), issue(-1, 90).files[1].clone()];
    for (files, reason) in [(issue(-90, -1).files, "that expired at"), (other_key, "does not belong")] {
        broker.expect_log(reason, || install(broker.dir(), &files));
        assert_in_use(&broker, addr, &valid);
        assert_eq!(broker.rest.metric(FAILED, &["mqtt.tls_cert"]), 1.0);
    }
    let renewed = issue(-1, 120);
    broker.expect_log("certificates reloaded", || install(broker.dir(), &renewed.files));
    assert_in_use(&broker, addr, &renewed);
    assert_eq!(broker.rest.metric(FAILED, &["mqtt.tls_cert"]), 0.0);
}

#[test]
fn status_and_the_metric_report_a_certificate_near_its_end_and_after_it_until_its_renewal() {
    for (until, reason, severity) in [(10, "certificate-expiring", "warning"), (-1, "certificate-expired", "critical")]
    {
        let (broker, _) = start(BrokerOptions::new(), &issue(-80, until));
        let status = broker.cli("status", 1);
        let cause = format!("{reason}: mqtt.tls_cert has a certificate that expire");
        assert!(status.contains(&cause) && status.contains(&format!("[{severity}]\n  Renew")), "{status}");
        broker.rest.wait_for_problem_series(&["node", reason, severity], 1.0);
        assert!(broker.is_ready());

        broker.expect_log("certificates reloaded", || install(broker.dir(), &issue(-1, 90).files));
        eventually("the report ends", || (!broker.rest.get("/api/v1/problems").text().contains(reason)).then_some(()));
    }
}

#[test]
fn an_early_renewal_waits_for_its_date_and_the_end_is_logged() {
    let host = Host::build();
    let current = issue(-1, 60);
    let (broker, addr) = start(host.run(BrokerOptions::new()), &current);
    let next = issue(10, 100);
    broker.expect_log("that is not valid before", || install(broker.dir(), &next.files));
    broker.expect_log("configuration reloaded", || broker.signal(Signal::Hangup));
    let has_failed_reload = || broker.rest.metric("ciqadamq_config_reload_failed", &[]) == 1.0;
    assert!(has_failed_reload());
    assert_in_use(&broker, addr, &current);

    let go_to_day = |day: i64| host.set_clock_offset((day * DAY) as i32);
    broker.expect_log("certificates reloaded", || go_to_day(11));
    assert_in_use(&broker, addr, &next);
    eventually("the report of the reload ends", || (!has_failed_reload()).then_some(()));
    broker.expect_log("a certificate in use expires soon", || go_to_day(90));
    broker.expect_log("a certificate in use is not valid", || go_to_day(101));
    assert_eq!(broker.log().matches("a certificate in use").count(), 2);
}
