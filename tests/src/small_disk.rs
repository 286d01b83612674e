//! A disk that a test can fill. Mounting it needs root.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Broker, WAIT, eventually_within};

/// A tmpfs, which is unmounted when this is dropped.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// The usual size, as an option of tmpfs. The broker keeps 64 MiB free, and its log needs about 48 MiB.
    pub const SIZE: &str = "size=160m";

    /// The size for the tests of purges. Until a checkpoint, their messages are both in the log and in payload files.
    pub const SIZE_FOR_PURGE: &str = "size=256m";

    /// Mounts the disk over a data subdirectory, such as `sessions`, of a stopped broker.
    pub fn mount(broker: &Broker, what: &str) -> Self {
        Self::mount_with(broker, what, Self::SIZE)
    }

    /// Like [`Self::mount`], with these options of tmpfs.
    pub fn mount_with(broker: &Broker, what: &str, options: &str) -> Self {
        Self::mount_at(broker.dir().join("data").join(what), options)
    }

    /// Mounts the disk in place of any directory.
    pub fn mount_at(at: PathBuf, options: &str) -> Self {
        if at.exists() {
            fs::remove_dir_all(&at).unwrap();
        }
        fs::create_dir_all(&at).unwrap();
        let mount = Command::new("mount").args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(&at).status();
        assert!(mount.is_ok_and(|status| status.success()), "this test needs the right to mount a tmpfs");
        Self(at)
    }

    /// The directory that the disk is mounted on.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Leaves less than the reserve of the session store.
    pub fn fill(&self) {
        self.fill_but(32 << 20);
    }

    /// Fills the disk until `left` bytes are free.
    pub fn fill_but(&self, left: usize) {
        let df = Command::new("df").args(["-B1", "--output=avail"]).arg(&self.0).output().unwrap();
        let free: usize = String::from_utf8_lossy(&df.stdout).split_whitespace().last().unwrap().parse().unwrap();
        self.fill_with(free - left);
    }

    /// Waits until the payload files have this many bytes and the log is trimmed. The free space is constant afterwards.
    pub fn wait_for_checkpoint(&self, payload_bytes: usize) {
        let size = |dir: &str| -> u64 {
            fs::read_dir(self.0.join(dir)).unwrap().flat_map(|file| file?.metadata()).map(|file| file.len()).sum()
        };
        eventually_within(4 * WAIT, "the log is trimmed", || {
            (size("raft/payloads") >= payload_bytes as u64 && size("raft/log") < 1 << 20).then_some(())
        });
    }

    /// Puts a file of this size on the disk, in place of an earlier one.
    pub fn fill_with(&self, bytes: usize) {
        fs::write(self.0.join("ballast"), vec![0; bytes]).unwrap();
    }

    /// Deletes the file that fills the disk.
    pub fn empty(&self) {
        fs::remove_file(self.0.join("ballast")).unwrap();
    }

    /// Mounts the disk again, read-only.
    pub fn make_read_only(&self) {
        let status = Command::new("mount").args(["-o", "remount,ro"]).arg(&self.0).status().unwrap();
        assert!(status.success());
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, because the broker may still be running.
        Command::new("umount").arg("-l").arg(&self.0).status().ok();
    }
}
