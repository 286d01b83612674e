//! Lets OpenSSL find the system's roots by its own rules. It also finds one that is installed in a directory later.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use openssl::error::ErrorStack;
use openssl::ssl::SslFiletype;
use openssl::stack::Stack;
use openssl::x509::store::{X509Lookup, X509Store, X509StoreBuilder};
use openssl::x509::{X509, X509StoreContext};
use parking_lot::Mutex;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};

use super::legacy::{Role, parameters, without_errors};

/// `X509_V_ERR_HOSTNAME_MISMATCH` and `X509_V_ERR_IP_ADDRESS_MISMATCH`.
const NAME_MISMATCHES: [i32; 2] = [62, 64];

pub(super) enum Verdict {
    Accepted,
    /// The issuer is known, but the certificate lacks the name.
    WrongName,
    Refused,
}

/// A store verifies one name, so each node that needs the system's roots gets its own.
#[derive(Default)]
pub(super) struct SystemRoots(Mutex<HashMap<ServerName<'static>, X509Store>>);

impl SystemRoots {
    pub(super) fn judge(
        &self,
        name: &ServerName<'_>,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<Verdict, ErrorStack> {
        let certificate = X509::from_der(certificate)?;
        let mut chain = Stack::new()?;
        for intermediate in intermediates {
            chain.push(X509::from_der(intermediate)?)?;
        }
        let mut stores = self.0.lock();
        let store = match stores.entry(name.to_owned()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(open_store(name)?),
        };
        X509StoreContext::new()?.init(store, &certificate, &chain, |context| {
            if without_errors(context.verify_cert()?) {
                return Ok(Verdict::Accepted);
            }
            let has_wrong_name = NAME_MISMATCHES.contains(&context.error().as_raw());
            Ok(if has_wrong_name { Verdict::WrongName } else { Verdict::Refused })
        })
    }
}

fn open_store(name: &ServerName<'_>) -> Result<X509Store, ErrorStack> {
    let parameters = parameters(Role::Server(name))?;
    let mut store = X509StoreBuilder::new()?;
    store.set_param(&parameters)?;
    store.set_default_paths()?;
    // The default paths of a bundled OpenSSL are not the system's.
    let places = openssl_probe::probe();
    if let Some(file) = places.cert_file.as_deref().and_then(|file| file.to_str()) {
        // A file that cannot be read only leaves its roots untrusted.
        store.add_lookup(X509Lookup::file())?.load_cert_file(file, SslFiletype::PEM).ok();
    }
    for dir in places.cert_dir.iter().filter_map(|dir| dir.to_str()) {
        store.add_lookup(X509Lookup::hash_dir())?.add_dir(dir, SslFiletype::PEM)?;
    }
    Ok(store.build())
}
