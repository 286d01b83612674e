//! A router's cache of the filters that topics match.

/// Lets a caller find the subscribers of most topics without an asynchronous search.
pub trait FilterCache: Send + Sync {
    /// Returns whether `topic` is known to match at most one filter. If it matches one, `visit` gets that filter.
    ///
    /// The filter may have lost its subscribers since. The router's search then corrects the cache.
    fn visit_sole_filter(&self, topic: &str, visit: &mut dyn FnMut(&str)) -> bool;
}
