//! The period in which the certificates of a PEM file are valid.

use std::cmp;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use humantime::format_rfc3339_seconds;
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::Decode as _;

use super::{TlsError, invalid, read_certs};

/// A certificate expires soon within this time, or in the last quarter of its lifetime if that is shorter. Automatic
/// renewals happen earlier.
const SOON: Duration = Duration::from_secs(14 * 86_400);

/// The period in which a file can be used (RFC 5280 §4.1.2.5).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// Its start.
    pub not_before: SystemTime,
    /// Its end.
    pub not_after: SystemTime,
    /// The start of the certificate that determines the end. Its lifetime decides when the end is near.
    pub lifetime_start: SystemTime,
    /// The position of that certificate in the file, from 1.
    position: usize,
}

/// Where a moment lies in a [`Validity`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// Before the period.
    NotYetValid,
    /// In the period, and not near its end.
    Valid,
    /// So near its end that a renewal is overdue.
    ExpiresSoon,
    /// After the period.
    Expired,
}

impl Validity {
    /// The period in which all certificates of a server's chain are valid.
    ///
    /// # Errors
    /// If the file cannot be read, or has no certificate with readable dates.
    pub fn of_chain(path: &Path) -> Result<Self, TlsError> {
        Self::read("certificate", path, |a, b| Self {
            not_before: a.not_before.max(b.not_before),
            ..cmp::min_by_key(a, b, |validity| validity.not_after)
        })
    }

    /// The period in which any of the authorities in a file is valid. Bundles often keep authorities that have expired.
    ///
    /// # Errors
    /// As [`Self::of_chain`].
    pub fn of_authorities(path: &Path) -> Result<Self, TlsError> {
        Self::read("CA", path, |a, b| Self {
            not_before: a.not_before.min(b.not_before),
            ..cmp::max_by_key(a, b, |validity| validity.not_after)
        })
    }

    /// Where `now` lies.
    pub fn standing(&self, now: SystemTime) -> Standing {
        let Ok(left) = self.not_after.duration_since(now) else { return Standing::Expired };
        if now < self.not_before {
            return Standing::NotYetValid;
        }
        let lifetime = self.not_after.duration_since(self.lifetime_start).unwrap_or_default();
        if left < SOON.min(lifetime / 4) { Standing::ExpiresSoon } else { Standing::Valid }
    }

    /// Whether peers accept the certificates at this time.
    pub fn contains(&self, now: SystemTime) -> bool {
        (self.not_before..=self.not_after).contains(&now)
    }

    /// The warning for an operator, if one is due. It completes a sentence that starts with the file's name.
    pub fn problem(&self, now: SystemTime) -> Option<String> {
        let start = format_rfc3339_seconds(self.not_before);
        let end = format_rfc3339_seconds(self.not_after);
        let remedy = match self.position {
            1 => "renew it".into(),
            position => format!("it is number {position} in the file, so replace that one"),
        };
        match self.standing(now) {
            Standing::NotYetValid => {
                Some(format!("has a certificate that is not valid before {start}; check the clock"))
            }
            Standing::Valid => None,
            Standing::ExpiresSoon => Some(format!("has a certificate that expires at {end}; {remedy}")),
            Standing::Expired => Some(format!("has a certificate that expired at {end}; {remedy}")),
        }
    }

    fn read(what: &'static str, path: &Path, combine: fn(Self, Self) -> Self) -> Result<Self, TlsError> {
        let certificates = read_certs(what, path)?;
        let periods = certificates.iter().zip(1..).filter_map(|(der, position)| {
            // rustls decides whether a certificate is usable. One that this parser rejects only goes unwatched.
            let certificate = CertificateInner::<Raw>::from_der(der).ok()?;
            let validity = certificate.tbs_certificate().validity();
            let not_before = UNIX_EPOCH + validity.not_before.to_unix_duration();
            let not_after = UNIX_EPOCH + validity.not_after.to_unix_duration();
            Some(Self { not_before, not_after, lifetime_start: not_before, position })
        });
        periods.reduce(combine).ok_or_else(|| invalid(what, path, "its dates cannot be read"))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    fn day(number: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(number * 86_400)
    }

    #[test]
    fn a_short_period_ends_soon_only_in_its_last_quarter() {
        let standings = |last: u64, days: [u64; 5]| {
            let validity = Validity { not_before: day(10), not_after: day(last), lifetime_start: day(10), position: 1 };
            days.map(|number| validity.standing(day(number)))
        };
        let expected =
            [Standing::NotYetValid, Standing::Valid, Standing::Valid, Standing::ExpiresSoon, Standing::Expired];
        assert_eq!(standings(100, [9, 10, 86, 87, 101]), expected);
        assert_eq!(standings(18, [9, 10, 16, 17, 19]), expected);
    }

    #[test]
    fn a_chain_ends_with_its_first_certificate_to_expire_and_a_bundle_with_its_last() {
        let pem = |from: i32, until: i32| {
            let mut params = CertificateParams::default();
            params.not_before = date_time_ymd(from, 1, 1);
            params.not_after = date_time_ymd(until, 1, 1);
            params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, pem(2020, 2060) + &pem(2010, 2030)).unwrap();
        let years = |validity: Validity| {
            [validity.not_before, validity.not_after]
                .map(|time| format_rfc3339_seconds(time).to_string()[..4].to_owned())
        };
        assert_eq!(years(Validity::of_chain(file.path()).unwrap()), ["2020", "2030"]);
        assert_eq!(years(Validity::of_authorities(file.path()).unwrap()), ["2010", "2060"]);

        // A new server certificate does not shorten the warning time of an old intermediate.
        let mut intermediate = CertificateParams::default();
        intermediate.not_before = date_time_ymd(2020, 1, 1);
        intermediate.not_after = date_time_ymd(2030, 1, 5);
        let intermediate = intermediate.self_signed(&KeyPair::generate().unwrap()).unwrap().pem();
        std::fs::write(&file, pem(2030, 2031) + &intermediate).unwrap();
        let chain = Validity::of_chain(file.path()).unwrap();
        let problem = chain.problem(chain.not_before).unwrap();
        assert!(problem.contains("expires at 2030-01-05") && problem.contains("number 2 in the file"), "{problem}");
    }
}
