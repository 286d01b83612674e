//! Counts a broker's syncs with a preloaded library. No metric has them, because a single node syncs only some commits.
//!
//! The library of `perf zones` counts only the syncs that it delays, and its other wrappers would add to the CPU time.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, ensure};
use tempfile::TempDir;

const LIBRARY: &str = "syncs.so";
const COUNTER: &str = "count";

pub struct Syncs(TempDir);

impl Syncs {
    /// Compiles the library.
    pub fn build() -> anyhow::Result<Self> {
        let dir = tempfile::Builder::new().prefix("ciqadamq-syncs-").tempdir()?;
        fs::write(dir.path().join("syncs.c"), include_str!("syncs.c"))?;
        fs::write(dir.path().join(COUNTER), 0_u64.to_ne_bytes())?;
        let status = Command::new("cc").args(["-shared", "-fPIC", "-o", LIBRARY, "syncs.c"]).current_dir(&dir).status();
        ensure!(status.context("`cc` cannot be started")?.success(), "`cc` cannot compile the counter of syncs");
        Ok(Self(dir))
    }

    /// The environment of the broker.
    pub fn variables(&self) -> Vec<(String, String)> {
        let variable = |name: &str, file| (name.to_owned(), self.0.path().join(file).display().to_string());
        vec![variable("LD_PRELOAD", LIBRARY), variable("PERF_SYNCS_FILE", COUNTER)]
    }

    /// The syncs since the broker's start. It stays 0 for a statically linked broker, which loads no library.
    pub fn count(&self) -> anyhow::Result<u64> {
        let bytes = fs::read(self.0.path().join(COUNTER))?;
        Ok(u64::from_ne_bytes(bytes.as_slice().try_into()?))
    }
}
