//! `init` with certificates in the forms that certbot, mkcert and `openssl req` give them.

use std::fs;
use std::os::unix::fs::symlink;

use ciqadamq_tests::programs::output;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};

use super::{Operator, TLS, authority, root, server};

const WITHOUT_CA: &str = "--tls-cert cert.pem --tls-key key.pem";
const NODES: &str = "--node a.example.com,B.example.com,c.example.com.";

#[test]
fn a_public_certificate_may_be_renewed_by_another_intermediate() {
    let operator = Operator::new();
    let public = root("public root");
    operator.write("system.pem", &(root("another root").pem() + &public.pem()));
    fs::create_dir(operator.path("live")).unwrap();
    let issue = |number: u8| {
        let name = authority(&format!("intermediate {number}"));
        let intermediate = CertifiedIssuer::signed_by(name, KeyPair::generate().unwrap(), &public).unwrap();
        let key = KeyPair::generate().unwrap();
        let own = server("*.example.com").signed_by(&key, &intermediate).unwrap();
        for (name, pem) in [("fullchain", own.pem() + &intermediate.pem()), ("privkey", key.serialize_pem())] {
            operator.write(&format!("archive/{name}{number}.pem"), &pem);
            symlink(format!("../archive/{name}{number}.pem"), operator.path("live/new")).unwrap();
            fs::rename(operator.path("live/new"), operator.path(&format!("live/{name}.pem"))).unwrap();
        }
    };
    issue(1);
    let words = format!("init site --tls-cert live/fullchain.pem --tls-key live/privkey.pem {NODES}");
    let printed = output(operator.command(&words).env("SSL_CERT_FILE", "system.pem"));
    assert_eq!(operator.variable("CA_FILE"), "");

    fs::remove_dir_all(operator.path("archive")).unwrap();
    issue(2);
    assert_eq!(operator.check(&printed).len(), 3);
}

#[test]
fn only_a_cluster_needs_the_private_authority() {
    let operator = Operator::with_certificate("*.example.com");
    operator.assert_refused(&format!("{WITHOUT_CA} {NODES}"), "with --tls-ca");
    let result = operator.command(&format!("init site {WITHOUT_CA} --node a.example.com")).output().unwrap();
    assert!(String::from_utf8_lossy(&result.stderr).contains("does not trust the certificate"), "{result:?}");
    operator.check(&String::from_utf8_lossy(&result.stdout));
    assert!(operator.variable("CA_FILE").ends_with("/cert.pem"));
}

#[test]
fn a_self_signed_certificate_serves_a_cluster_unless_it_is_an_authority() {
    let mut params = server("*.example.com");
    let operator = self_signed(&params);
    operator.check(&operator.run(&format!("init site {WITHOUT_CA} {NODES}")));

    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let operator = self_signed(&params);
    operator.assert_refused(&format!("{WITHOUT_CA} {NODES}"), "CA:FALSE");
    operator.check(&operator.run(&format!("init site {WITHOUT_CA} --node a.example.com")));
}

#[test]
fn unusable_certificates_and_keys_are_refused() {
    let operator = Operator::with_certificate("*.example.com");
    operator.assert_refused(TLS, "only wildcards");
    operator.assert_refused(&format!("{TLS} --node example.com"), "but only for *.example.com");
    operator.assert_refused("--tls-cert key.pem --tls-key cert.pem", "has no CERTIFICATE section");
    operator.write("ca.pem", &root("another root").pem());
    operator.assert_refused(TLS, "no authority in `ca.pem` has issued it");
    operator.chmod("key.pem", 0o644);
    operator.assert_refused(TLS, "readable by others");
    operator.write("key.pem", &KeyPair::generate().unwrap().serialize_pem());
    operator.assert_refused(TLS, "does not belong to");

    self_signed(&server("")).assert_refused(WITHOUT_CA, "subjectAltName");
    expired().assert_refused(WITHOUT_CA, "expired at 2020-01-01");
}

pub(super) fn expired() -> Operator {
    let mut params = server("localhost");
    params.not_after = date_time_ymd(2020, 1, 1);
    self_signed(&params)
}

fn self_signed(params: &CertificateParams) -> Operator {
    let operator = Operator::new();
    let key = KeyPair::generate().unwrap();
    operator.write("cert.pem", &params.self_signed(&key).unwrap().pem());
    operator.write("key.pem", &key.serialize_pem());
    operator
}
