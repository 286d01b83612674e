//! Declares `Send` and `Sync` for the types that most futures hold, which makes this crate compile much faster.
//!
//! Without a declaration, rustc derives both traits from every type that a value can reach, which here includes the
//! engine, raft and the whole session state. It repeats that work for each `async_trait` method.

/// Implements `Send` and `Sync` for a struct, and checks once that each of its fields has both. The list must name
/// every field, or it does not compile.
macro_rules! impl_send_sync {
    ($name:ident: $($field:ident),+ $(,)?) => {
        const _: fn(&$name) = |$name { $($field),+ }| {
            fn require<T: Send + Sync>(_: &T) {}
            $(require($field);)+
        };
        // SAFETY: the constant above compiles only if every field is `Send`.
        unsafe impl Send for $name {}
        // SAFETY: the constant above compiles only if every field is `Sync`.
        unsafe impl Sync for $name {}
    };
}

pub(crate) use impl_send_sync;
