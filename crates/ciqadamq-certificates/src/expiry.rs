//! The dates of the certificates in use: warnings, metrics, and whether new files may replace them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ciqadamq_config::CertificateFile;
use ciqadamq_gate::{Standing, Validity};
use ciqadamq_metric_table as table;
use prometheus::{IntGaugeVec, Registry};
use tracing::{error, warn};

/// The dates of files that are loaded together.
pub(super) struct Dates(Vec<Dated>);

struct Dated {
    file: CertificateFile,
    validity: Validity,
    /// The last standing that was logged.
    reported: Standing,
}

/// Why new files must wait.
pub(super) struct Deferral {
    pub(super) reason: String,
    /// When the new files become valid, or else the old ones expire.
    pub(super) until: SystemTime,
}

impl Dates {
    /// Leaves out files that cannot be read. Loading them reports that.
    pub(super) fn read(files: &[CertificateFile]) -> Self {
        let read = |file: &CertificateFile| {
            Some(Dated { file: file.clone(), validity: file.validity().ok()?, reported: Standing::Valid })
        };
        Self(files.iter().filter_map(read).collect())
    }

    /// Returns why the new files must wait, if they must. A certificate that is not valid now does not replace one that
    /// is.
    pub(super) fn defers(&self, new: &Self, now: SystemTime) -> Option<Deferral> {
        new.0.iter().filter(|new| !new.validity.contains(now)).find_map(|new| {
            let old = self.0.iter().find(|old| old.file.key == new.file.key && old.validity.contains(now))?;
            let start = Some(new.validity.not_before).filter(|start| *start > now);
            Some(Deferral {
                reason: format!("`{}` {}", new.file.path.display(), new.validity.problem(now)?),
                until: start.unwrap_or(old.validity.not_after).min(old.validity.not_after),
            })
        })
    }

    /// When the next of these files expires.
    pub(super) fn next_expiry(&self, now: SystemTime) -> Option<SystemTime> {
        // A verifier counts whole seconds, and the last one is still valid.
        let ends = self.0.iter().map(|dated| dated.validity.not_after + Duration::from_secs(1));
        ends.filter(|end| *end > now).min()
    }

    /// Describes the files that have one of these standings. It names their keys, and not their paths.
    pub(super) fn problems(&self, standings: &[Standing], now: SystemTime) -> Vec<String> {
        let affected = self.0.iter().filter(|dated| standings.contains(&dated.validity.standing(now)));
        affected.filter_map(|dated| Some(format!("{} {}", dated.file.key, dated.validity.problem(now)?))).collect()
    }

    /// Notes that the warnings of the configuration have covered the present state.
    pub(super) fn mark_reported(&mut self, now: SystemTime) {
        for dated in &mut self.0 {
            dated.reported = dated.validity.standing(now);
        }
    }

    /// Logs each file once when it is about to expire, and once when it has expired.
    pub(super) fn report(&mut self, now: SystemTime) {
        for Dated { file, validity, reported } in &mut self.0 {
            let standing = validity.standing(now);
            let has_changed = std::mem::replace(reported, standing) != standing;
            let Some(problem) = validity.problem(now).filter(|_| has_changed) else { continue };
            let path = file.path.display();
            if validity.contains(now) {
                warn!(key = file.key, %path, problem, "a certificate in use expires soon");
            } else {
                error!(key = file.key, %path, problem, "a certificate in use is not valid");
            }
        }
    }
}

/// Each series has the label `key`, the configuration key that names the file.
pub(super) struct Metrics {
    start: IntGaugeVec,
    expiry: IntGaugeVec,
    reload_failed: IntGaugeVec,
}

impl Metrics {
    pub(super) fn register(registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            start: table::CERTIFICATE_START_TIMESTAMP_SECONDS.register(registry)?,
            expiry: table::CERTIFICATE_EXPIRY_TIMESTAMP_SECONDS.register(registry)?,
            reload_failed: table::CERTIFICATE_RELOAD_FAILED.register(registry)?,
        })
    }

    pub(super) fn set_failed(&self, key: &str, has_failed: bool) {
        self.reload_failed.with_label_values(&[key]).set(has_failed.into());
    }

    /// Shows the dates of the files that these keys name.
    pub(super) fn set_dates(&self, keys: &[&str], dates: &Dates) {
        let seconds = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as i64;
        for key in keys {
            let validity = dates.0.iter().find(|dated| dated.file.key == *key).map(|dated| dated.validity);
            match validity {
                Some(validity) => {
                    self.start.with_label_values(&[key]).set(seconds(validity.lifetime_start));
                    self.expiry.with_label_values(&[key]).set(seconds(validity.not_after));
                }
                // Removing fails only if the series does not exist.
                None => drop([&self.start, &self.expiry].map(|gauge| gauge.remove_label_values(&[key]))),
            }
        }
    }
}
