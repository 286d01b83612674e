//! `check-config` with certificates and keys that the `openssl` command made.

#[cfg(unix)]
mod expiry;
#[cfg(unix)]
mod plain_ports;
#[cfg(unix)]
mod proxies;
mod serving;

use std::fs;
use std::path::Path;

use ciqadamq_tests::command;
use ciqadamq_tests::openssl::{P256, issue, openssl};
use ciqadamq_tests::programs::text;

const OK: &str = "configuration OK";

#[track_caller]
fn check(dir: &Path, cert: &str, key: &str, expected: &str) {
    let config = format!("[mqtt]\ntls_addr = '127.0.0.1:8883'\ntls_cert = '{cert}'\ntls_key = '{key}'\n");
    fs::write(dir.join("config.toml"), config).unwrap();
    let output = command(dir).arg("check-config").output().unwrap();
    assert!(text(&output).contains(expected) && output.status.success() == (expected == OK), "{}", text(&output));
}

#[test]
fn unsupported_key_types_are_named_and_the_suggested_ones_work() {
    for (key_type, expected) in [
        ("ec -pkeyopt ec_paramgen_curve:P-521", "P-521 keys are not supported; reissue"),
        ("rsa:1024", "type or size is not supported; reissue"),
        ("ec -pkeyopt ec_paramgen_curve:P-384", OK),
        ("ed25519", OK),
        ("rsa:2048", OK),
    ] {
        check(issue(key_type).path(), "cert", "key", expected);
    }
}

#[test]
fn an_encrypted_key_is_named_and_the_remedy_works() {
    let dir = issue(P256);
    // `pkey` writes PKCS #8, and `ec` the traditional format.
    for tool in ["pkey", "ec"] {
        assert!(openssl(dir.path(), &format!("{tool} -in key -aes256 -passout pass:secret -out encrypted")));
        check(dir.path(), "cert", "encrypted", "the key is encrypted; decrypt it with `openssl pkey");
        assert!(openssl(dir.path(), "pkey -in encrypted -passin pass:secret -out decrypted"));
        check(dir.path(), "cert", "decrypted", OK);
    }
}

#[test]
fn a_v1_certificate_is_named() {
    let dir = issue(P256);
    let dir = dir.path();
    assert!(openssl(dir, "req -new -key key -subj /CN=localhost -out request"));
    // OpenSSL writes v1 by default before 3.2, and has a flag for it since.
    assert!(
        openssl(dir, "req -new -x509v1 -config /dev/null -key key -subj /CN=localhost -out v1")
            || openssl(dir, "x509 -req -in request -signkey key -out v1")
    );
    check(dir, "v1", "key", "X.509 v1 certificates are not supported; reissue it as v3");
}

#[test]
fn concatenated_files_with_byte_order_marks_work() {
    let dir = issue(P256);
    let [cert, key] = ["cert", "key"].map(|name| fs::read_to_string(dir.path().join(name)).unwrap());
    fs::write(dir.path().join("key"), format!("\u{feff}{cert}\u{feff}{key}").replace('\n', "\r\n")).unwrap();
    check(dir.path(), "key", "key", OK);
}
