//! Several nodes as one broker, and what happens when some fail.

mod clean_sessions;
mod cluster;
#[cfg(target_os = "linux")]
mod dialling;
mod failover;
#[cfg(target_os = "linux")]
mod faulty_node;
mod membership;
mod messages;
#[cfg(target_os = "linux")]
mod middleboxes;
mod moved;
mod nodes;
mod other_cluster;
mod publisher_moves;
mod quorum_returns;
mod replication;
mod restarts;
mod token_rotation;
