//! Certificates from the program `openssl`, for the kinds of key that [`TlsFiles::issue`] does not make.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use crate::{Site, TlsFiles, programs};

/// The key type of an ECDSA certificate, for [`issue`].
pub const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

/// Runs `openssl` in a directory, and returns whether it has succeeded. `args` is split at spaces.
pub fn openssl(dir: &Path, args: &str) -> bool {
    programs::find("openssl").args(args.split(' ')).current_dir(dir).output().unwrap().status.success()
}

/// A directory with a self-signed certificate for `localhost`, in the files `cert` and `key`. `key_type` follows
/// `-newkey`.
pub fn issue(key_type: &str) -> TempDir {
    let dir = TempDir::new().unwrap();
    let args = "req -x509 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost -keyout key -out cert";
    assert!(openssl(dir.path(), &format!("{args} -newkey {key_type}")));
    dir
}

/// A certificate for the recommended site's nodes, with an RSA key of so many bits.
pub fn site_certificate(bits: u32) -> TlsFiles {
    let dir = TempDir::new().unwrap();
    let request = |args: &str| assert!(openssl(dir.path(), &format!("req -x509 -nodes {args}")));
    request("-newkey rsa:2048 -subj /CN=authority -addext keyUsage=keyCertSign -keyout ca.key -out ca");
    let names = Site::HOSTS.map(|host| format!("DNS:{host}")).join(",");
    request(&format!(
        "-newkey rsa:{bits} -subj /CN=chat -CA ca -CAkey ca.key -addext basicConstraints=CA:FALSE \
         -addext subjectAltName={names} -keyout key -out chain"
    ));
    let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
    TlsFiles { chain: read("chain"), key: read("key"), ca: Some(read("ca")) }
}
