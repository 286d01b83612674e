//! The replicated session log: losing a minority of the nodes loses nothing.
//!
//! A cluster takes seconds to start, so most tests apply their fault to the leader and then to a follower of one cluster.

mod crashes;
mod delivery;
pub(crate) mod devices;
mod disk;
mod erasure;
mod memory;
mod node_loss;
mod quorum;
mod shared;
mod snapshot;
mod status;
mod wills;

use std::path::{Path, PathBuf};

/// Lists the files below a directory, which may be missing or changing.
fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}
