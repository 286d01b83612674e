//! The limit on the number of Retained Messages for each user.

/// Tracks which user owns each Retained Message.
pub trait RetainedQuota: Send + Sync {
    /// Whether `username` may retain a message at `topic`: it is below its limit, or already owns the message there.
    ///
    /// This is on the publish path and must not block. Two concurrent messages may both get the last free place.
    fn has_place(&self, username: &str, topic: &str) -> bool;
}
