//! Identifiers and small values that commands, state and effects share.

use std::fmt;
use std::num::NonZeroU32;
use std::sync::Arc;

use ciqadamq_core::Revision;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use sha2::{Digest as _, Sha256};

/// Unix time in milliseconds. `Millis::MAX` means never.
pub type Millis = i64;
/// A member of the cluster.
pub type NodeId = u64;

macro_rules! identifiers {
    ($($(#[$doc:meta])* $name:ident,)*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub u64);
    )*};
}

identifiers! {
    /// The log that an entry or a snapshot belongs to.
    RaftGroupId,
    /// A session. Never reused.
    SessionId,
    /// The group of a Shared Subscription. Never reused.
    ShareId,
    /// Rises whenever a session gains or loses a connection. Never reused, even by another session.
    Epoch,
    /// Content that the driver stores. Identifiers rise in log order and are the same on every replica.
    PayloadId,
    /// A connection within one [`Process`]: the sequence number of its `Attach` proposal.
    ConnectionId,
}

/// One run of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Process {
    /// The node.
    pub node: NodeId,
    /// A number that differs at every start. It need not rise, so a random number works after the loss of a disk.
    pub boot: u64,
}

/// The right to change a session. It ends when the session's epoch rises.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handle {
    /// The session.
    pub session: SessionId,
    /// Its epoch when the handle was taken.
    pub epoch: Epoch,
}

/// The login behind a session, a Will or a Retained Message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// Empty if the client sent none.
    pub username: Box<str>,
    /// `None` if the login is not a built-in user's. Revocation and the session limit then do not apply.
    pub userid: Option<Box<str>>,
    /// The revision of the user directory at which the password was checked.
    pub login: Revision,
}

impl Owner {
    pub(crate) fn user(&self) -> Option<&str> {
        self.userid.as_ref().map(|_| &*self.username)
    }

    pub(crate) fn has_userid(&self, userid: &str) -> bool {
        self.userid.as_deref() == Some(userid)
    }

    pub(crate) fn is_revoked_by(&self, username: &str, before: Revision) -> bool {
        self.user() == Some(username) && self.login < before
    }
}

/// Quality of Service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum QoS {
    /// QoS 0.
    #[default]
    AtMostOnce,
    /// QoS 1.
    AtLeastOnce,
    /// QoS 2.
    ExactlyOnce,
}

/// When a subscription is sent the Retained Messages (MQTT 5.0 §3.8.3.1).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetainHandling {
    /// At every SUBSCRIBE.
    #[default]
    Always,
    /// Only if the subscription is new.
    IfNew,
    /// Never.
    Never,
}

/// Subscription Options.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// The granted QoS.
    pub qos: QoS,
    /// Overlapping MQTT 5 subscriptions share one copy of a message. Each MQTT 3 subscription gets its own.
    pub is_v5: bool,
    /// No Local.
    pub no_local: bool,
    /// Retain As Published.
    pub retain_as_published: bool,
    /// Retain Handling.
    pub retain_handling: RetainHandling,
    /// The Subscription Identifier.
    pub id: Option<NonZeroU32>,
    /// The number in `$limit/n/`, or 1 for `$exclusive/`.
    pub limit: Option<u32>,
}

/// Identifies a subscription within its session.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SubscriptionKey {
    /// The Topic Filter, without a prefix.
    pub filter: Box<str>,
    /// The Share Name.
    pub share: Option<Box<str>>,
}

/// A subscription that the hooks have allowed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The filter and the Share Name.
    pub key: SubscriptionKey,
    /// The options.
    pub options: Options,
}

/// Bytes in the driver's encoding. This crate never reads or prints them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Blob(pub Arc<[u8]>);

impl From<&[u8]> for Blob {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }
}

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Blob({} bytes)", self.0.len())
    }
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // A snapshot is decoded from a stream, which cannot lend its bytes.
        deserializer.deserialize_byte_buf(BlobVisitor)
    }
}

struct BlobVisitor;

impl de::Visitor<'_> for BlobVisitor {
    type Value = Blob;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Blob, E> {
        Ok(bytes.into())
    }
}

/// The end of an interval. `None` never ends.
pub(crate) fn after_millis(start: Millis, millis: Option<u64>) -> Millis {
    millis.map_or(Millis::MAX, |millis| start.saturating_add_unsigned(millis))
}

/// The end of an interval. `u32::MAX` seconds never end.
pub(crate) fn after(start: Millis, secs: u32) -> Millis {
    if secs == u32::MAX { Millis::MAX } else { start.saturating_add(Millis::from(secs) * 1000) }
}

/// An identifier that no other history of the log has, such as that of a restored cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UniqueId {
    /// The random number of the leader's process.
    pub(crate) boot: u64,
    /// A value of the state's counter.
    pub(crate) serial: u64,
}

impl UniqueId {
    /// A form for clients, which does not show how busy the broker is.
    pub(crate) fn opaque(self) -> u128 {
        let digest =
            Sha256::new().chain_update(self.boot.to_le_bytes()).chain_update(self.serial.to_le_bytes()).finalize();
        u128::from_le_bytes(std::array::from_fn(|at| digest[at]))
    }
}

/// Spreads the bits of a number. The result is part of the format.
pub(crate) fn mix(value: u64) -> u64 {
    const ODD_MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;
    let once = (value ^ value >> 32).wrapping_mul(ODD_MULTIPLIER);
    (once ^ once >> 29).wrapping_mul(ODD_MULTIPLIER)
}
