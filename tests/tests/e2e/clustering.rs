//! Several nodes as one broker, and what happens when some fail.

mod clean_sessions;
mod cluster;
#[cfg(target_os = "linux")]
mod dialling;
mod failover;
#[cfg(target_os = "linux")]
mod faulty_node;
mod membership;
#[cfg(target_os = "linux")]
pub mod middleboxes;
pub mod moved;
pub mod nodes;
mod other_cluster;
pub mod publisher_moves;
mod quorum_returns;
pub mod replication;
mod restarts;
mod token_rotation;
