//! The presence of each user, in hash tables.
//!
//! A query names up to 1,000 users. In an ordered map, each lookup reads several userids that are not in the CPU's cache.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use sha2::{Digest as _, Sha256};

use super::user_event::Absence;
use crate::Presence;

/// A collision-resistant hash of a userid. It is stored inline, so a lookup follows no pointer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct UserKey([u8; 24]);

impl UserKey {
    fn of(userid: &str) -> Self {
        let hash = Sha256::digest(userid);
        Self(std::array::from_fn(|at| hash[at]))
    }
}

/// The order of the tables differs between replicas, so nothing may iterate over them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PresenceIndex {
    /// The number of connections of each user that has any.
    devices: HashMap<UserKey, u32>,
    /// A copy of the stored absences.
    absences: HashMap<UserKey, Absence>,
}

impl PresenceIndex {
    pub(crate) fn get(&self, userid: &str) -> Presence {
        let key = UserKey::of(userid);
        if let Some(&devices) = self.devices.get(&key) {
            return Presence { online: true, devices, last_seen: None };
        }
        let absence = self.absences.get(&key);
        Presence {
            online: absence.is_some_and(|absence| absence.announce_at.is_some()),
            devices: 0,
            last_seen: absence.map(|absence| absence.since),
        }
    }

    pub(crate) fn has_device(&self, userid: &str) -> bool {
        self.devices.contains_key(&UserKey::of(userid))
    }

    /// Returns the user's new number of connections.
    pub(crate) fn add_device(&mut self, userid: &str) -> u32 {
        let count = self.devices.entry(UserKey::of(userid)).or_default();
        *count += 1;
        *count
    }

    /// Returns the user's new number of connections.
    pub(crate) fn remove_device(&mut self, userid: &str) -> u32 {
        let Entry::Occupied(mut entry) = self.devices.entry(UserKey::of(userid)) else { return 0 };
        *entry.get_mut() -= 1;
        let count = *entry.get();
        if count == 0 {
            entry.remove();
        }
        count
    }

    pub(crate) fn set_absence(&mut self, userid: &str, absence: Absence) {
        self.absences.insert(UserKey::of(userid), absence);
    }

    pub(crate) fn remove_absence(&mut self, userid: &str) {
        self.absences.remove(&UserKey::of(userid));
    }
}
