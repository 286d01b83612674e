//! Measures a replica with many offline sessions. Each user has three devices, which queue the same messages.
//!
//! The arguments are the number of sessions, and the messages in each queue. Memory is read from `/proc`, so this needs
//! Linux.

use std::error::Error;
use std::num::{NonZeroU16, NonZeroU32};
use std::time::{Duration, Instant};

use ciqadamq_session_state::*;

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
const DEVICES: u64 = 3;
const MESSAGES_PER_ENTRY: u64 = 50;

#[derive(Default)]
struct Replica {
    state: State,
    sequence: u64,
    /// The time for which a node would have locked the state.
    locked: Duration,
}

fn main() -> Result<(), Box<dyn Error>> {
    let argument = |at: usize, default: u64| std::env::args().nth(at).map_or(Ok(default), |text| text.parse());
    let users = argument(1, 100_000)?.div_ceil(DEVICES);
    let messages = users * argument(2, 10)?;
    let mut replica = Replica::default();
    replica.apply(vec![Record::Join { process: PROCESS, replaces: None }])?;

    let empty = resident_bytes()?;
    (0..users * DEVICES).try_for_each(|device| replica.add_session(device))?;
    let with_sessions = resident_bytes()?;
    println!("bytes per session: {}", (with_sessions - empty) / (users * DEVICES));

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
    Ok(())
}

impl Replica {
    fn add_session(&mut self, device: u64) -> Result<(), Box<dyn Error>> {
        let user = userid(device / DEVICES);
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
            Record::Proposal { process: PROCESS, sequence: self.sequence, command }
        });
        let records = proposals.collect();
        self.apply(records)
    }

    fn apply(&mut self, records: Vec<Record>) -> Result<(), EncodingError> {
        let index = self.state.applied() + 1;
        let time = 1_800_000_000_000 + index as Millis;
        let changes = records.into_iter().map(Into::into).collect();
        let entry = VersionedEntry { version: LATEST_VERSION, leader: PROCESS, time, limits: LIMITS, changes };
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
