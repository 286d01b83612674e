//! Refuses a version of a secret that is older than one that was read before.
//!
//! A node of hyperion-vault and a standby of OpenBao respond from their own copy, which may lag. Without this check, such a
//! response would bring a retired token back.

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::error::{NOT_CURRENT, ReadError};
use crate::id::SecretId;
use crate::json::UtcTime;
use crate::source::Found;

/// The latest version of each secret that has been read from one source.
#[derive(Default)]
pub(crate) struct Versions(Mutex<HashMap<SecretId, Version>>);

struct Version {
    number: u64,
    created_at: Option<UtcTime>,
}

impl Versions {
    /// Passes a result on, unless it is outdated. `created_at` is when the vault stored that version.
    pub(crate) fn check(&self, id: &SecretId, found: Found, created_at: Option<UtcTime>) -> Result<Found, ReadError> {
        let mut all = self.0.lock();
        match &found {
            // The time stays, because a lagging node may have sent this response too.
            Found::Absent => all.get_mut(id).into_iter().for_each(|latest| latest.number = 0),
            Found::Value { version, .. } => {
                let Some(number) = version.as_ref().and_then(|text| text.parse().ok()) else { return Ok(found) };
                let read = Version { number, created_at };
                if all.get(id).is_some_and(|latest| read.is_older_than(latest)) {
                    return Err(ReadError::Nonsense(NOT_CURRENT));
                }
                all.insert(id.clone(), read);
            }
        }
        Ok(found)
    }
}

impl Version {
    /// A secret that is deleted and created again starts with the number 1, so the time decides first.
    fn is_older_than(&self, other: &Self) -> bool {
        match self.created_at.as_ref().zip(other.created_at.as_ref()) {
            Some((own, others)) if own != others => own < others,
            _ => self.number < other.number,
        }
    }
}

#[cfg(test)]
mod tests {
    use ciqadamq_core::Secret;
    use ciqadamq_core::SecretName::{self, ApiToken, Pepper};

    use super::*;
    use crate::json::Field;

    fn is_taken(versions: &Versions, name: SecretName, number: u64, seconds: Option<&str>) -> bool {
        let found = Found::Value { secret: Secret::new("token"), version: Some(number.to_string()) };
        let time = seconds.map(|seconds| Field::Text(Secret::new(format!("2026-06-13T12:00:{seconds}"))));
        versions.check(&name.into(), found, time.and_then(Field::into_time)).is_ok()
    }

    #[test]
    fn without_times_a_version_never_goes_back_unless_its_secret_was_deleted() {
        let versions = Versions::default();
        let taken = [2, 1, 2, 10, 9].map(|number| is_taken(&versions, ApiToken, number, None));
        assert_eq!(taken, [true, false, true, true, false]);
        assert!(is_taken(&versions, Pepper, 1, None));
        versions.check(&ApiToken.into(), Found::Absent, None).unwrap();
        assert!(is_taken(&versions, ApiToken, 1, None));
    }

    #[test]
    fn the_later_time_decides_and_within_one_second_the_higher_number() {
        let versions = Versions::default();
        let reads = [(5, "07Z"), (1, "07.5Z"), (5, "07Z"), (2, "08+00:00"), (1, "08+00:00")];
        let taken = reads.map(|(number, secs)| is_taken(&versions, ApiToken, number, Some(secs)));
        assert_eq!(taken, [true, true, false, true, false]);
        versions.check(&ApiToken.into(), Found::Absent, None).unwrap();
        assert!(!is_taken(&versions, ApiToken, 5, Some("07Z")));
    }
}
