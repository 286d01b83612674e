//! Numbered messages between persistent clients that move from node to node.
//!
//! One publisher uses QoS 1 and one QoS 2. Each completes every exchange, over as many connections as it takes. The test
//! fails if a client loses its session, or if a subscriber sees a gap, a wrong order or a repeated QoS 2 message.

mod publisher;
mod session;
mod subscriber;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::{Broker, BrokerOptions, Random, Version};
use session::Session;

/// The longest wait for progress, faults included.
const PATIENCE: Duration = Duration::from_secs(90);
/// The topics for QoS 1 and QoS 2. The arrays of two in `Progress` have the same order.
const TOPICS: [&str; 2] = ["chat/numbers/1", "chat/numbers/2"];
const SUBSCRIBERS: usize = 4;

/// The running clients. They stop when this is dropped.
#[derive(Debug)]
pub struct Traffic {
    progress: Arc<Progress>,
    publishers: Vec<JoinHandle<Option<()>>>,
    subscribers: Vec<JoinHandle<Option<()>>>,
}

#[derive(Debug, Default)]
struct Progress {
    acknowledged: [AtomicU32; 2],
    received: [[AtomicU32; 2]; SUBSCRIBERS],
    finishing: AtomicBool,
    stopped: AtomicBool,
}

impl Progress {
    fn received_by_all(&self, stream: usize) -> u32 {
        self.received.iter().map(|newest| newest[stream].load(Relaxed)).min().unwrap()
    }
}

impl Traffic {
    /// Broker settings with which no queue overflows.
    pub fn options() -> BrokerOptions {
        BrokerOptions::new().set("mqtt.max_mqueue_len", 32_000)
    }

    /// Creates two users, starts the clients and waits for the first deliveries. The clients use only these nodes.
    #[track_caller]
    pub fn start<'a>(nodes: impl IntoIterator<Item = &'a Broker>, random: &mut Random) -> Self {
        let nodes: &[&Broker] = &Vec::from_iter(nodes);
        let (root, user) = (nodes[0].superuser("numbers-backend"), nodes[0].user("numbers"));
        let mut traffic = Self { progress: Arc::default(), publishers: Vec::new(), subscribers: Vec::new() };
        for index in 0..SUBSCRIBERS {
            let connect = user.connect(Version::COMMON[index % 2], &format!("subscriber{index}"));
            let filters = [(TOPICS[0], 1), (TOPICS[1], 2)];
            let session = Session::create(connect, &filters, nodes, &traffic.progress, random.fork());
            traffic.subscribers.push(thread::spawn(move || subscriber::run(session, index)));
        }
        for qos in [1, 2] {
            let connect = root.connect(Version::COMMON[random.below(2) as usize], &format!("publisher{qos}"));
            let session = Session::create(connect, &[], nodes, &traffic.progress, random.fork());
            traffic.publishers.push(thread::spawn(move || publisher::run(session, qos)));
        }
        traffic.wait_progress();
        traffic
    }

    /// Waits until every subscriber has a message of each QoS that was published after this call.
    #[track_caller]
    pub fn wait_progress(&self) {
        self.wait_received(self.acknowledged().map(|number| number + 2));
    }

    /// Stops publishing, and waits until every subscriber has every acknowledged message.
    #[track_caller]
    pub fn finish(mut self) {
        self.wait_progress();
        self.progress.finishing.store(true, Relaxed);
        for publisher in self.publishers.drain(..) {
            publisher.join().expect("a publisher failed");
        }
        self.wait_received(self.acknowledged());
        self.progress.stopped.store(true, Relaxed);
        for subscriber in self.subscribers.drain(..) {
            subscriber.join().expect("a subscriber failed");
        }
        println!(
            "{SUBSCRIBERS} persistent subscribers each received {:?} messages at QoS 1 and 2",
            self.acknowledged()
        );
    }

    fn acknowledged(&self) -> [u32; 2] {
        self.progress.acknowledged.each_ref().map(|number| number.load(Relaxed))
    }

    #[track_caller]
    fn wait_received(&self, numbers: [u32; 2]) {
        let deadline = Instant::now() + PATIENCE;
        while (0..2).any(|stream| self.progress.received_by_all(stream) < numbers[stream]) {
            let failed = self.publishers.iter().chain(&self.subscribers).any(JoinHandle::is_finished);
            assert!(!failed, "a client failed; see its panic above");
            assert!(Instant::now() < deadline, "messages {numbers:?} did not arrive: {:?}", self.progress);
            thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.progress.stopped.store(true, Relaxed);
    }
}
