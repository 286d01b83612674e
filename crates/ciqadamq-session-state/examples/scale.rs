//! Measures a replica with many offline sessions. The devices of one user queue the same messages.
//!
//! The arguments are the number of sessions, the messages in each queue, and the devices of each user. Memory is read from
//! `/proc`, so this needs Linux.

use std::error::Error;
use std::num::{NonZeroU16, NonZeroU32};
use std::time::{Duration, Instant};

use ciqadamq_session_state::*;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

const GROUP: RaftGroupId = RaftGroupId(0);
const PROCESS: Process = Process { node: 1, boot: 1 };
const LIMITS: Limits = Limits {
    queue_messages: 10_000,
    queue_bytes: 64 << 20,
    store_messages: 1 << 30,
    store_bytes: 1 << 39,
    retained_per_user: 0,
    store_memory: MemoryLimit::None,
};
const MESSAGES_PER_ENTRY: u64 = 50;
/// The number of texts that are timed under each limit.
const TEXTS: u64 = 50_000;

struct Replica {
    state: State,
    limits: Limits,
    sequence: u64,
    /// The time for which a node would have locked the state.
    locked: Duration,
}

fn main() -> Result<(), Box<dyn Error>> {
    let argument = |at: usize, default: u64| std::env::args().nth(at).map_or(Ok(default), |text| text.parse());
    let devices = argument(3, 3)?;
    let users = argument(1, 100_000)?.div_ceil(devices);
    let messages = users * argument(2, 10)?;
    let mut replica = Replica { state: State::default(), limits: LIMITS, sequence: 0, locked: Duration::ZERO };
    let policy = Policy { overflow: Overflow::DropOldest, ..Policy::default() };
    replica.apply(vec![Record::Join { process: PROCESS, replaces: None }.into(), Change::Configure(policy.into())])?;

    let empty = resident_bytes()?;
    (0..users * devices).try_for_each(|device| replica.add_session(device, device / devices))?;
    let with_sessions = resident_bytes()?;
    println!("bytes per session: {}", (with_sessions - empty) / (users * devices));

    replica.locked = Duration::ZERO;
    for first in (0..messages).step_by(MESSAGES_PER_ENTRY as usize) {
        let numbers = first..messages.min(first + MESSAGES_PER_ENTRY);
        replica.propose(numbers.map(|number| publish(number % users)))?;
    }
    assert_eq!(replica.state.usage().messages, messages);
    println!("bytes per message: {}", (resident_bytes()? - with_sessions) / messages);
    println!("locked per message: {:.2?}", replica.locked.div_f64(messages as f64));

    let start = Instant::now();
    let snapshot = replica.state.encode(GROUP)?;
    println!("snapshot: {:.1} MB in {:.2?}", snapshot.len() as f64 / 1e6, start.elapsed());
    let start = Instant::now();
    let restored = State::decode(GROUP, &snapshot)?;
    println!("decoding it: {:.2?}", start.elapsed());
    assert!(restored == replica.state);
    drop(restored);

    compare_limits(&mut replica, users)
}

/// Times further texts, first while the store has room, and then while each text drops an older one.
fn compare_limits(replica: &mut Replica, users: u64) -> Result<(), Box<dyn Error>> {
    let mut rng = StdRng::seed_from_u64(0);
    let with_memory = |bytes| Limits { store_memory: MemoryLimit::Configured(bytes), ..LIMITS };
    let mut measure = |replica: &mut Replica, name: &str, limits: Limits| {
        let time = replica.time_texts(limits, || rng.random_range(0..users));
        time.map(|time| println!("locked per text, {name}: {time:.2?}"))
    };
    measure(replica, "without a limit of memory", LIMITS)?;
    measure(replica, "below the limit of memory", with_memory(1 << 39))?;

    let full = replica.state.charged();
    measure(replica, "at the limit of memory", with_memory(full.memory))?;
    measure(replica, "at the limit of bytes", Limits { store_bytes: full.bytes, ..LIMITS })?;
    assert_eq!(replica.state.usage().messages, full.messages);
    Ok(())
}

impl Replica {
    /// Callgrind needs this function's name, to write one profile for each call.
    #[inline(never)]
    fn time_texts(&mut self, limits: Limits, mut next_user: impl FnMut() -> u64) -> Result<Duration, Box<dyn Error>> {
        // A change of the limits ranks all queues again.
        self.limits = limits;
        self.apply(Vec::new())?;
        self.locked = Duration::ZERO;
        for _ in 0..TEXTS / MESSAGES_PER_ENTRY {
            self.propose((0..MESSAGES_PER_ENTRY).map(|_| publish(next_user())))?;
        }
        Ok(self.locked.div_f64(TEXTS as f64))
    }

    fn add_session(&mut self, device: u64, user: u64) -> Result<(), Box<dyn Error>> {
        let user = userid(user);
        let client_id = format!("device-{device:08}");
        self.propose([attach(&client_id, &user)])?;
        let handle = self.state.session(&client_id).ok_or("no session")?.handle();
        let subscribe = |filter: String| {
            let key = SubscriptionKey { filter: filter.into(), share: None };
            Request::Subscribe(Subscription { key, options: Options { qos: QoS::AtLeastOnce, ..Options::default() } })
        };
        let requests =
            [subscribe(format!("+/{user}/#")), subscribe("fanout/#".into()), Request::Detach(Detach::default(), 0)];
        Ok(self.propose(requests.map(|request| Command::Session(handle, request)))?)
    }

    fn propose(&mut self, commands: impl IntoIterator<Item = Command>) -> Result<(), EncodingError> {
        let proposals = commands.into_iter().map(|command| {
            self.sequence += 1;
            Record::Proposal { process: PROCESS, sequence: self.sequence, command }.into()
        });
        let changes = proposals.collect();
        self.apply(changes)
    }

    fn apply(&mut self, changes: Vec<Change>) -> Result<(), EncodingError> {
        let index = self.state.applied() + 1;
        let time = 1_800_000_000_000 + index as Millis;
        let entry = VersionedEntry { version: LATEST_VERSION, leader: PROCESS, time, limits: self.limits, changes };
        let prepared = PreparedEntry::decode(GROUP, &entry.encode(GROUP)?)?;
        let start = Instant::now();
        // The payloads and the driver are not part of the measurement.
        drop(self.state.apply_prepared(index, GROUP, &prepared, OfflineNotices::Omit)?);
        self.locked += start.elapsed();
        Ok(())
    }
}

fn userid(user: u64) -> String {
    format!("user-{user:08}")
}

fn attach(client_id: &str, user: &str) -> Command {
    Command::Attach(Box::new(Attach {
        client_id: client_id.into(),
        owner: Owner { username: user.into(), userid: Some(user.into()), ..Owner::default() },
        claim: None,
        clean_start: false,
        expiry_secs: 86_400,
        will: None,
        details: [0; 100][..].into(),
        window: NonZeroU16::MAX,
        window_bytes: u64::MAX,
        sessions_max: 10,
    }))
}

fn publish(user: u64) -> Command {
    Command::Publish(Box::new(Message {
        topic: format!("chat/{}/inbox", userid(user)).into(),
        qos: QoS::AtLeastOnce,
        retain: Retain::No,
        publisher: "server".into(),
        expiry_secs: 86_400,
        size: NonZeroU32::MIN.saturating_add(199),
        content: [0; 200][..].into(),
        audience: Audience::All,
        members: Vec::new(),
    }))
}

fn resident_bytes() -> Result<u64, Box<dyn Error>> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let kibibytes = status.split_whitespace().skip_while(|word| *word != "VmRSS:").nth(1).ok_or("no VmRSS")?;
    Ok(kibibytes.parse::<u64>()? * 1024)
}
