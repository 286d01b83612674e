//! The headers with which a caller names its cluster and the called node. See [`ciqadamq_core::ClusterIdentity`].

/// The request header that lists the user stores of the caller's cluster.
pub const MEMBERS_HEADER: &str = "ciqadamq-members";
/// The request header with the id of the node that the call is meant for.
pub const NODE_HEADER: &str = "ciqadamq-node";

/// Reads the value of [`MEMBERS_HEADER`]: hexadecimal numbers with commas between them.
pub fn parse_members(value: &str) -> Option<Vec<u64>> {
    value.split(',').map(|number| u64::from_str_radix(number.trim(), 16).ok()).collect()
}

pub(crate) fn format_members(members: &[u64]) -> String {
    let numbers: Vec<_> = members.iter().map(|number| format!("{number:x}")).collect();
    numbers.join(",")
}
