//! The table of all metrics. The doc comment of a metric is its help text, so it must make sense on its own.

/// Declares a constant for each metric, and a list of them for one section of the reference.
macro_rules! metrics {
    (
        section $section:ident;
        $($(#[doc = $line:literal])+ $constant:ident: $kind:ident = $name:literal $(by $($label:literal),+)?;)+
    ) => {
        $(
            $(#[doc = $line])+
            pub const $constant: crate::Metric<prometheus::$kind> = crate::Metric {
                description: crate::Description { name: $name, labels: &[$($($label),+)?], comment: concat!($($line),+) },
                kind: std::marker::PhantomData,
            };
        )+

        #[cfg(test)]
        pub(crate) const $section: &[crate::reference::Entry] = &[$(crate::reference::Entry {
            constant: stringify!($constant),
            kind: stringify!($kind),
            description: $constant.description,
        }),+];
    };
}

mod backends;
mod clients;
mod process;
mod replication;

pub use self::backends::*;
pub use self::clients::*;
pub use self::process::*;
pub use self::replication::*;
