//! Reads PEM files as people save them.

use std::io;
use std::path::Path;

use ciqadamq_core::decode_text;
use reqwest::Certificate;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::{self, PemObject as _};

use crate::files;

/// A larger file is the wrong one. The list of all public authorities has about 220 kB.
pub const BYTES_MAX: u64 = 4 << 20;

/// The bytes of a PEM file of at most [`BYTES_MAX`].
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    files::read(path, BYTES_MAX)
}

/// The text of a PEM file. Concatenated files can have a byte order mark before each section, and the parser would skip
/// such a section.
pub fn text(raw: &[u8]) -> Vec<u8> {
    // Comments between the sections may have any encoding.
    let (Ok(text) | Err(text)) = decode_text(raw);
    text.replace('\u{feff}', "").into_bytes()
}

/// The certificates in the contents of a PEM file.
pub fn certificates(raw: &[u8]) -> Result<Vec<CertificateDer<'static>>, pem::Error> {
    CertificateDer::pem_slice_iter(&text(raw)).collect()
}

/// Reads the authorities that an HTTP client is to trust.
///
/// # Errors
/// The reason why the file is unusable, without its path. A file without a certificate is unusable too.
pub fn read_authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    authorities(&read(path).map_err(|error| error.to_string())?)
}

/// Like [`read_authorities`], for the contents of a file.
pub fn authorities(raw: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found = certificates(raw).map_err(|_| "it is not a PEM file")?;
    if found.is_empty() {
        return Err("it has no certificate".into());
    }
    // OpenSSL's own reason names only a place in its parser.
    match found.iter().position(|der| Certificate::from_der(der).is_err()) {
        Some(index) => Err(format!("its certificate number {} is damaged", index + 1)),
        None => Ok(found),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn read(contents: impl AsRef<[u8]>) -> Result<usize, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), contents).unwrap();
        read_authorities(file.path()).map(|all| all.len())
    }

    #[test]
    fn joined_files_with_byte_order_marks_keep_every_certificate() {
        let one = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap().cert.pem();
        let joined = format!("\u{feff}{one}").repeat(2);
        assert_eq!(read(&joined), Ok(2));
        assert_eq!(read(joined.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()), Ok(2));
        assert_eq!(read([b"# M\xfcller\n", one.as_bytes()].concat()), Ok(1));
    }

    #[test]
    fn an_unusable_file_is_refused_with_the_reason() {
        assert_eq!(read("text"), Err("it has no certificate".into()));
        assert_eq!(read("-----BEGIN CERTIFICATE-----\n"), Err("it is not a PEM file".into()));
        assert_eq!(read(vec![b'\n'; BYTES_MAX as usize + 1]), Err("it is larger than 4 MiB".into()));
    }
}
