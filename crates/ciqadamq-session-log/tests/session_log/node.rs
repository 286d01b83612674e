//! One process: a log, its driver and a runtime of its own. Tests store data as Retained Messages.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{fmt, fs, io};

use ciqadamq_core::Health;
use ciqadamq_session_log::*;
use ciqadamq_session_state::{
    self as state, Audience, Command, Effects, Event, Identities, Limits, Message, NodeConfig, QoS, Retain, State,
    Submitter,
};
use parking_lot::{Mutex, RwLock};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

pub const PATIENCE: Duration = Duration::from_secs(30);
const EIO: i32 = 5;

pub fn config(node: u64, dir: &Path) -> LogConfig {
    let limits = Limits {
        queue_messages: 10,
        queue_bytes: 0,
        store_messages: 0,
        store_bytes: 0,
        retained_per_user: 0,
        store_memory: ciqadamq_session_state::MemoryLimit::None,
    };
    LogConfig { checkpoint_bytes: 65_536, ..LogConfig::new(node, dir.join("raft"), limits) }
}

#[track_caller]
pub fn eventually(mut holds: impl FnMut() -> bool) {
    let started = Instant::now();
    while !holds() {
        assert!(started.elapsed() < PATIENCE, "the condition was not reached");
        std::thread::sleep(Duration::from_millis(5));
    }
}

pub fn files(dir: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// The size of the files in a directory that is in use.
pub fn size(dir: &Path) -> u64 {
    files(dir).iter().flat_map(|file| file.metadata()).map(|file| file.len()).sum()
}

/// The size of all files of a store that is in use.
pub fn store_size(path: &Path) -> u64 {
    let dirs = ["", "log", "payloads", "incoming"].into_iter().flat_map(|dir| fs::read_dir(path.join(dir)));
    dirs.flatten().flat_map(|file| file?.metadata()).filter(|file| file.is_file()).map(|file| file.len()).sum()
}

/// Flips a bit of `text` wherever a file of the directory has it.
pub fn corrupt(dir: &Path, text: &[u8]) {
    use io::{Seek, Write};
    let hits = files(dir).into_iter().filter(|path| path.is_file()).filter_map(|path| {
        let at = fs::read(&path).unwrap().windows(text.len()).position(|window| window == text)?;
        let mut file = fs::File::options().write(true).open(path).unwrap();
        file.seek(io::SeekFrom::Start(at as u64)).unwrap();
        file.write_all(&[text[0] ^ 1]).ok()
    });
    assert_ne!(hits.count(), 0);
}

/// Gives a payload in this directory other content with a valid checksum, as in a store that has diverged.
pub fn replace_payload<const N: usize>(dir: &Path, own: &[u8; N], other: &[u8; N]) {
    let hits = files(dir).into_iter().filter_map(|path| {
        let mut bytes = fs::read(&path).unwrap();
        let at = bytes.windows(N).position(|text| text == own)?;
        let checksum = crc32fast::hash(&[&bytes[at - 16..at - 8], other].concat());
        bytes.splice(at - 4..at + N, checksum.to_le_bytes().into_iter().chain(*other));
        fs::write(path, bytes).ok()
    });
    assert_ne!(hits.count(), 0);
}

type Before = Arc<dyn Fn(&str, &Path) -> io::Result<()> + Send + Sync>;

#[derive(Default)]
pub struct Hook {
    changes: RwLock<Option<Before>>,
    reads: RwLock<Option<Before>>,
    /// The size of the disk, which has nothing but the store.
    pub capacity: Mutex<Option<u64>>,
}

impl Hook {
    pub fn set(&self, before: impl Fn(&str, &Path) -> io::Result<()> + Send + Sync + 'static) {
        *self.changes.write() = Some(Arc::new(before));
    }

    pub fn set_reads(&self, before: impl Fn(&Path) -> io::Result<()> + Send + Sync + 'static) {
        *self.reads.write() = Some(Arc::new(move |_, path| before(path)));
    }

    /// Makes every read fail. Returns a counter of the failed reads.
    pub fn fail_reads(&self) -> Arc<AtomicUsize> {
        let failures = Arc::new(AtomicUsize::new(0));
        let counter = failures.clone();
        self.set_reads(move |_| {
            counter.fetch_add(1, SeqCst);
            Err(io::Error::from_raw_os_error(EIO))
        });
        failures
    }

    pub fn clear(&self) {
        *self.changes.write() = None;
        *self.reads.write() = None;
    }

    /// Holds up the creation of a file with this name until the sender is dropped. The receiver gets a message when a
    /// creation is being held up.
    pub fn hold(&self, name: &'static str) -> (mpsc::Sender<()>, mpsc::Receiver<()>) {
        let (release, released) = mpsc::channel();
        let (held, is_held) = mpsc::channel();
        let released = Mutex::new(released);
        self.set(move |operation, path| {
            if operation == "create" && path.ends_with(name) && held.send(()).is_ok() {
                released.lock().recv().unwrap_err();
            }
            Ok(())
        });
        (release, is_held)
    }

    /// Before each disk operation, copies `dir` as a kill would leave it, and notes the value of `label`.
    pub fn record_kills(
        &self,
        dir: &Path,
        label: impl Fn() -> usize + Send + Sync + 'static,
    ) -> mpsc::Receiver<(TempDir, usize)> {
        let ((copies, received), dir, turn) = (mpsc::channel(), dir.to_owned(), Mutex::new(()));
        self.set(move |_, _| {
            let (_turn, label, copy) = (turn.lock(), label(), TempDir::new()?);
            // Another thread may be finishing an operation.
            let tree = loop {
                if let (Ok(first), Ok(second)) = (read_tree(&dir), read_tree(&dir))
                    && first == second
                {
                    break first;
                }
            };
            for (path, bytes) in tree {
                let path = copy.path().join(path.strip_prefix(&dir).unwrap());
                fs::create_dir_all(path.parent().unwrap())?;
                fs::write(path, bytes)?;
            }
            copies.send((copy, label)).map_err(io::Error::other)
        });
        received
    }
}

pub fn read_tree(path: &Path) -> io::Result<BTreeMap<PathBuf, Vec<u8>>> {
    if !path.is_dir() {
        return Ok([(path.to_owned(), fs::read(path)?)].into());
    }
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(path)? {
        all.extend(read_tree(&entry?.path())?);
    }
    Ok(all)
}

impl DiskHook for Hook {
    fn before(&self, operation: &str, path: &Path) -> io::Result<()> {
        let before = self.changes.read().clone();
        before.map_or(Ok(()), |before| before(operation, path))
    }

    fn before_read(&self, path: &Path) -> io::Result<()> {
        let before = self.reads.read().clone();
        before.map_or(Ok(()), |before| before("read", path))
    }

    fn free_bytes(&self, path: &Path) -> Option<u64> {
        self.capacity.lock().map(|capacity| capacity.saturating_sub(store_size(path)))
    }
}

impl fmt::Debug for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hook")
    }
}

pub struct Seen {
    pub node: state::Node,
    /// Whether each proposal was durable.
    replies: BTreeMap<u64, bool>,
    applied: u64,
    pub needs_sync: bool,
    pub installs: usize,
    pub was_down: bool,
    was_live: bool,
    /// Pauses the next apply, which holds the state's lock. The apply signals on the first channel, and waits until the
    /// second is closed.
    pub pause: Option<(mpsc::Sender<()>, mpsc::Receiver<()>)>,
}

pub struct TestDriver(pub Mutex<Seen>, state::Process);

impl Driver for TestDriver {
    fn poll_changes(&self, state: &State, bytes_max: usize) -> Changes {
        let mut seen = self.0.lock();
        // The clock stands still, so only `retry` repeats a proposal.
        Changes::new(seen.node.poll_changes(state, 0, bytes_max), seen.needs_sync)
    }

    fn retry(&self) {
        self.0.lock().node.retry();
    }

    fn applied(&self, state: &State, effects: Effects, is_durable: bool) {
        let pause = self.0.lock().pause.take();
        if let Some((entered, resumed)) = pause {
            entered.send(()).unwrap();
            resumed.recv().unwrap_err();
        }
        let mut seen = self.0.lock();
        assert!(std::mem::replace(&mut seen.applied, state.applied()) < state.applied(), "an entry came twice");
        let is_live = state.live_processes().any(|process| process == self.1);
        seen.was_down |= std::mem::replace(&mut seen.was_live, is_live) && !is_live;
        for event in seen.node.applied(state, effects.addressed) {
            if let Event::Reply(sequence, Ok(_)) = event {
                seen.replies.insert(sequence, is_durable);
            }
        }
    }

    fn installed(&self, state: &State) {
        let mut seen = self.0.lock();
        (seen.installs, seen.applied) = (seen.installs + 1, state.applied());
        for event in seen.node.installed(state) {
            if let Event::Reply(sequence, _) = event {
                // The snapshot includes the proposal.
                seen.replies.insert(sequence, true);
            }
        }
    }
}

pub struct Node {
    pub log: Arc<SessionLog>,
    pub driver: Arc<TestDriver>,
    pub hook: Arc<Hook>,
    pub health: Arc<Health>,
    pub runtime: Runtime,
}

impl Node {
    pub fn start(config: LogConfig, cluster: Option<ClusterDeps>) -> Self {
        Self::start_on(Arc::default(), config, cluster)
    }

    pub fn start_on(hook: Arc<Hook>, config: LogConfig, cluster: Option<ClusterDeps>) -> Self {
        let health = Arc::new(Health::new());
        let config = LogConfig { is_clustered: cluster.is_some(), disk_hook: Some(hook.clone()), ..config };
        let log = SessionLog::open(config, health.clone()).unwrap();
        let node = state::Node::new(log.process(), NodeConfig { pending_bytes_max: 1 << 30, retry_millis: 1 });
        let (replies, applied, installs, was_down, was_live) = Default::default();
        let seen = Seen { node, replies, applied, needs_sync: true, installs, was_down, was_live, pause: None };
        let driver = Arc::new(TestDriver(Mutex::new(seen), log.process()));
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_time().build().unwrap();
        runtime.block_on(log.start(driver.clone(), cluster)).unwrap();
        Self { log, driver, hook, health, runtime }
    }

    pub fn single(config: LogConfig) -> Self {
        let node = Self::start(config, None);
        node.run(node.log.joined());
        node
    }

    #[track_caller]
    pub fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let result = self.runtime.block_on(async { tokio::time::timeout(PATIENCE, work).await });
        assert!(result.is_ok(), "{:?}, {} pending", self.health.conditions(), self.driver.0.lock().node.pending());
        result.unwrap()
    }

    /// Stops all tasks until the result is dropped.
    pub fn pause(&self) -> mpsc::SyncSender<()> {
        let (guard, resumed) = mpsc::sync_channel(0);
        self.runtime.spawn(async move { resumed.iter().count() });
        guard.send(()).unwrap();
        guard
    }

    pub fn propose(&self, topic: &str, content: &[u8], expiry_secs: u32) -> u64 {
        let message = Message {
            topic: topic.into(),
            qos: QoS::AtLeastOnce,
            retain: Retain::Set { expiry_secs, owner: None },
            publisher: "test".into(),
            expiry_secs,
            size: (content.len() as u32).try_into().unwrap(),
            content: content.into(),
            audience: Audience::All,
            members: Vec::new(),
        };
        let command = Command::Publish(Box::new(message));
        let sequence = self.driver.0.lock().node.propose(Submitter::Node, command, Identities::default()).unwrap();
        self.log.wake();
        sequence
    }

    /// Waits until a message is applied, and returns whether it is durable.
    #[track_caller]
    pub fn put(&self, topic: &str, content: &[u8]) -> bool {
        let (mut applied, sequence) = (self.log.applied(), self.propose(topic, content, u32::MAX));
        self.run(async {
            loop {
                if let Some(is_durable) = self.driver.0.lock().replies.remove(&sequence) {
                    return is_durable;
                }
                applied.changed().await.unwrap();
            }
        })
    }

    /// Writes until a checkpoint covers all earlier messages.
    pub fn checkpoint(&self) {
        let before = self.log.status().checkpoints;
        self.put("filler", &[7; 70_000]);
        eventually(|| self.log.status().checkpoints > before && self.payload("filler").unwrap().cached().is_none());
    }

    pub fn payload(&self, topic: &str) -> Option<Payload> {
        let state = self.log.state();
        let id = state.all_retained().find(|(name, _)| *name == topic)?.1.delivery.payload;
        Some(self.log.payload(id).unwrap())
    }

    pub fn bookmark(&self, topic: &str) -> Bookmark {
        let state = self.log.state();
        let (_, retained) = state.all_retained().find(|(name, _)| *name == topic).unwrap();
        self.log.bookmark(retained.delivery.payload).unwrap()
    }

    pub fn has(&self, topic: &str, content: &[u8]) -> bool {
        self.payload(topic).is_some_and(|payload| *payload.read().unwrap().0 == *content)
    }

    /// Like [`Self::has`], but returns `false` instead of panicking if the message is damaged.
    pub fn can_read(&self, topic: &str, content: &[u8]) -> bool {
        self.payload(topic).is_some_and(|payload| payload.read().is_ok_and(|read| *read.0 == *content))
    }

    /// The numbers of messages that the node has found damaged, has repaired and has dropped.
    pub fn damage_counts(&self) -> [u64; 3] {
        let registry = prometheus::Registry::new();
        self.log.register_metrics(&registry).unwrap();
        let text = prometheus::TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
        ["damaged", "repaired", "unreadable"].map(|kind| {
            let name = format!("ciqadamq_sessions_{kind}_messages_total ");
            text.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
        })
    }

    pub fn live(&self) -> Vec<u64> {
        self.log.state().live_processes().map(|process| process.node).collect()
    }

    pub fn reports(&self, condition: &str, text: &str) -> bool {
        self.health.conditions().get(condition).is_some_and(|condition| format!("{condition:?}").contains(text))
    }
}

impl Drop for Node {
    /// Like a kill, this writes nothing more.
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{:?}", ciqadamq_core::ClusterPart::raft(&*self.log));
        }
        self.hook.set(|_, _| Err(io::Error::other("killed")));
        self.runtime.block_on(self.log.close());
    }
}
