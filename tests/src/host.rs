//! Changes the wall clock, the disk, the name lookups and the memory reading of one broker while it runs. Its monotonic
//! clock is unaffected.
//!
//! The broker preloads `host/shim.c`, which needs `cc` and Linux. The two share the fields of a small file.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::time::Duration;

use tempfile::TempDir;

use crate::{BrokerOptions, interface, programs};

const LIBRARY: &str = "shim.so";
const CONTROL: &str = "control";

/// The machine as one broker sees it. It must outlive the broker's last start.
#[derive(Debug)]
pub struct Host {
    dir: TempDir,
    control: File,
}

/// The 32-bit fields of the control file, in order.
#[derive(Clone, Copy)]
enum Field {
    ClockOffsetSecs,
    SyncDelayMs,
    DelayedSyncs,
    UnresolvedNode,
    DelayedLookups,
    DiskError,
    FailedCalls,
    FinishedSyncs,
    FinishedSyncsMicros,
    ResidentKb,
    SwappedKb,
    MachineKb,
    AvailableKb,
    Starts,
}

/// An error of the session store's files. The numbers are those of `enum disk_error` in `host/shim.c`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskError {
    /// Reads fail with EIO.
    Reads = 1,
    /// Reads, writes and syncs fail with EIO.
    Io = 2,
    /// Writes and the creation of files fail with ENOSPC.
    NoSpace = 3,
    /// Opening a file or a directory fails with ENFILE.
    NoFiles = 4,
}

impl DiskError {
    /// Every kind.
    pub const ALL: [Self; 4] = [Self::Reads, Self::Io, Self::NoSpace, Self::NoFiles];
}

impl Host {
    /// Compiles the preloaded library. No fault is active yet.
    ///
    /// # Panics
    /// If `cc` is missing or fails.
    pub fn build() -> Self {
        let dir = tempfile::Builder::new().prefix("ciqadamq-host-").tempdir().unwrap();
        fs::write(dir.path().join("shim.c"), include_str!("host/shim.c")).unwrap();
        let arguments = ["-shared", "-fPIC", "-o", LIBRARY, "shim.c", "-ldl"];
        interface::stdout(programs::find("cc").current_dir(&dir).args(arguments));
        let control = File::create_new(dir.path().join(CONTROL)).unwrap();
        control.set_len(Field::Starts.offset() + 4).unwrap();
        // The nodes of a cluster run as other users.
        for (name, mode) in [("", 0o755), (LIBRARY, 0o755), (CONTROL, 0o666)] {
            fs::set_permissions(dir.path().join(name), Permissions::from_mode(mode)).unwrap();
        }
        Self { dir, control }
    }

    /// Makes a broker with these options run on this host.
    pub fn run(&self, options: BrokerOptions) -> BrokerOptions {
        self.variables().iter().fold(options, |options, (name, value)| options.env(name, value))
    }

    /// The environment variables that make any program run on this host.
    pub fn variables(&self) -> [(&'static str, String); 2] {
        let path = |name| self.dir.path().join(name).display().to_string();
        [("LD_PRELOAD", path(LIBRARY)), ("HOST_CONTROL_FILE", path(CONTROL))]
    }

    /// Steps the wall clock to this many seconds after the true time.
    #[track_caller]
    pub fn set_clock_offset(&self, secs: i32) {
        self.write(Field::ClockOffsetSecs, secs);
    }

    /// Makes every sync take this long, including those that are waiting. `Duration::MAX` is a disk that hangs.
    #[track_caller]
    pub fn set_sync_delay(&self, delay: Duration) {
        self.write(Field::SyncDelayMs, delay.as_millis().try_into().unwrap_or(i32::MAX));
    }

    /// How many syncs have been delayed.
    pub fn delayed_syncs(&self) -> i32 {
        self.read(Field::DelayedSyncs)
    }

    /// The mean time of the delayed syncs, including the real sync. `None` if none has finished.
    pub fn mean_sync_time(&self) -> Option<Duration> {
        // The shim counts a sync after it has added its time.
        let syncs = self.read(Field::FinishedSyncs).cast_unsigned();
        Duration::from_micros(self.read(Field::FinishedSyncsMicros).cast_unsigned().into()).checked_div(syncs)
    }

    /// The name `test-node-N` resolves to 127.0.0.N. For this node, a lookup fails after 30 s instead.
    #[track_caller]
    pub fn set_unresolved_node(&self, node: Option<u8>) {
        self.write(Field::UnresolvedNode, node.map_or(0, i32::from));
    }

    /// How many lookups have asked for that node.
    pub fn delayed_lookups(&self) -> i32 {
        self.read(Field::DelayedLookups)
    }

    /// Makes the calls for the files of the session store fail, or with `None` succeed again.
    #[track_caller]
    pub fn set_disk_error(&self, error: Option<DiskError>) {
        self.write(Field::DiskError, error.map_or(0, |error| error as i32));
    }

    /// How many calls have failed because of [`Self::set_disk_error`].
    pub fn failed_calls(&self) -> i32 {
        self.read(Field::FailedCalls)
    }

    /// Makes the broker read this as its resident memory, or with `None` the true figure.
    #[track_caller]
    pub fn set_resident_bytes(&self, bytes: Option<i64>) {
        self.write(Field::ResidentKb, (bytes.unwrap_or(0) >> 10).try_into().unwrap());
    }

    /// Makes the broker read this as its memory in swap, while [`Self::set_resident_bytes`] is in force.
    #[track_caller]
    pub fn set_swapped_bytes(&self, bytes: i64) {
        self.write(Field::SwappedKb, (bytes >> 10).try_into().unwrap());
    }

    /// Makes the broker read these as the machine's memory, and as the part of it that is available.
    #[track_caller]
    pub fn set_machine_bytes(&self, total: i64, available: i64) {
        self.write(Field::AvailableKb, (available >> 10).try_into().unwrap());
        self.write(Field::MachineKb, (total >> 10).try_into().unwrap());
    }

    /// How often the binary has started, including as a command and by replacing its own process.
    pub fn starts(&self) -> i32 {
        self.read(Field::Starts)
    }

    #[track_caller]
    fn write(&self, field: Field, value: i32) {
        assert!(self.starts() > 0, "no broker has loaded {LIBRARY}, so the fault would have no effect");
        self.control.write_all_at(&value.to_ne_bytes(), field.offset()).unwrap();
    }

    fn read(&self, field: Field) -> i32 {
        let mut bytes = [0; 4];
        self.control.read_exact_at(&mut bytes, field.offset()).unwrap();
        i32::from_ne_bytes(bytes)
    }
}

impl Field {
    fn offset(self) -> u64 {
        4 * self as u64
    }
}
