//! The kinds of content that can fill a store.

use ciqadamq_tests::fixtures::with_userids;
use ciqadamq_tests::mqtt::{Publish, Value, id};
use ciqadamq_tests::{BrokerOptions, free_addresses};

use super::site::{Site, userid};

const TEXT_BYTES: usize = 100;
const PICTURE_BYTES: usize = 500_000;
const MEMBERS: usize = 500;

#[derive(Debug, Clone, Copy)]
pub enum Kind {
    Texts,
    /// With [`Kind::options`], their push events and receipts wait for a backend that is down.
    Rooms,
    Pictures,
    /// As many sessions as the store admits, and then texts for all of them.
    Sessions,
}

impl Kind {
    pub const ALL: [Self; 4] = [Self::Texts, Self::Rooms, Self::Pictures, Self::Sessions];

    /// Adds the site's backend.
    pub fn options(self, options: BrokerOptions) -> BrokerOptions {
        let Self::Rooms = self else { return options };
        let [nobody] = free_addresses();
        options
            .set("preset.backend_url", format!("http://{nobody}/events"))
            .set("http_groups.backend.secret", "whsec_dGhlIHNlY3JldCBvZiBhbiBhYnNlbnQgYmFja2VuZA==")
    }

    /// The disk in GB. Pictures get a smaller one, because they fill it.
    pub fn disk(self) -> u64 {
        if let Self::Pictures = self { 5 } else { 20 }
    }

    /// Fills the store for the absent devices of up to this many users, until it drops or refuses a message.
    pub fn fill(self, site: &Site, users: usize) {
        let devices = if let Self::Sessions = self { 3 } else { 1 };
        let users = site.leave_sessions(0..users, devices).len();
        match self {
            Self::Texts | Self::Sessions => site.fill(0, 10_000, texts(users)),
            Self::Rooms => site.fill(0, 40, rooms(users / MEMBERS)),
            Self::Pictures => site.fill(0, 20, pictures(users)),
        }
    }
}

/// Private texts for these many users in turn, each with an idempotency key.
pub fn texts(users: usize) -> impl Fn(usize) -> Publish + Sync {
    move |number| {
        let key = Value::Pair("x-idempotency-key".into(), ciqadamq_tests::random_token()[..16].into());
        private(number % users, TEXT_BYTES).with(id::USER_PROPERTY, key)
    }
}

pub fn pictures(users: usize) -> impl Fn(usize) -> Publish + Sync {
    move |number| private(number % users, PICTURE_BYTES)
}

fn rooms(rooms: usize) -> impl Fn(usize) -> Publish + Sync {
    let members = |room: usize| Vec::from_iter((room * MEMBERS..(room + 1) * MEMBERS).map(userid)).join(",");
    let lists: Vec<_> = (0..rooms).map(members).collect();
    move |number| with_userids(Publish::new("chat/{userid}/room", vec![b'x'; TEXT_BYTES], 1), &lists[number % rooms])
}

fn private(user: usize, bytes: usize) -> Publish {
    Publish::new(format!("chat/{}/texts", userid(user)), vec![b'x'; bytes], 1)
}
