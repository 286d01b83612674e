//! The senders of bulk jobs. Each sends at least once, and goes on until its deadline.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::amqp::{Login, Message};
use ciqadamq_tests::mqtt::{Event, Packet, Publish};
use ciqadamq_tests::{Account, Client, Version};

use super::archive::{Archive, payload};
use super::requests::{Connection, Framing, batch};
use super::site::Site;

/// The longest time in which a sender must get a message through.
const PATIENCE: Duration = Duration::from_secs(300);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const DEVICES_PER_USER: usize = 10;

pub struct Loads<'a> {
    pub site: &'a Site,
    pub archive: &'a Archive,
    pub until: Instant,
}

/// The requests of a job over REST.
#[derive(Clone, Copy)]
pub struct Batches {
    pub threads: usize,
    pub messages: usize,
    pub message_bytes: usize,
    pub framing: Framing,
}

impl Loads<'_> {
    /// A backend's threads post batches, and go on to the next node after an error.
    pub fn post(&self, job: Batches) {
        let (errors, began) = (AtomicUsize::new(0), Instant::now());
        let rounds = self.in_threads(job.threads, |thread| {
            let (mut node, mut connection) = (0, None);
            let errors = &errors;
            move |round| {
                let ids: Vec<_> = (0..job.messages).map(|number| format!("rest-{thread}-{round}-{number}")).collect();
                let body = batch(&ids, job.message_bytes);
                retry(|| {
                    let opened = connection.take().map_or_else(|| Connection::open(&self.site.node(node).rest), Ok);
                    let sent = opened.and_then(|mut open| Ok((open.publish(&body, job.framing)?, open)));
                    if let Ok((response, open)) = sent {
                        assert!(matches!(response.status, 200 | 408 | 503), "{response:?}");
                        connection = (!response.closes()).then_some(open);
                        if response.status == 200 {
                            return true;
                        }
                    }
                    errors.fetch_add(1, Ordering::Relaxed);
                    (node, connection) = (node + 1, None);
                    false
                });
                self.archive.expect(ids);
            }
        });
        let megabytes = (rounds * job.messages * job.message_bytes) as f64 / 1e6;
        println!("REST: {rounds} batches, {:.1} MB/s, {errors:?} errors", megabytes / began.elapsed().as_secs_f64());
    }

    /// AMQP backends publish, and wait for each confirmation. None may be disconnected.
    pub fn publish_over_amqp(&self, backends: usize, bytes: usize) {
        let began = Instant::now();
        let rounds = self.in_threads(backends, |backend| {
            let addr = self.site.amqp[backend % self.site.amqp.len()];
            let mut client = Login::from(&self.site.root).connect(addr).unwrap();
            client.timeout = PATIENCE;
            client.select_confirms().unwrap();
            move |round| {
                let id = format!("amqp-{backend}-{round}");
                client.send_publish(&Message::new("bulk.amqp", payload(&id, bytes)), false);
                assert_eq!(client.await_confirms(0), Ok(true), "{id}: {}", client.close_text);
                self.archive.expect([id]);
            }
        });
        let megabytes = (rounds * bytes) as f64 / 1e6;
        println!("AMQP: {rounds} messages, {:.1} MB/s", megabytes / began.elapsed().as_secs_f64());
    }

    /// Each phone uploads a photo, and sends it again after a disconnection. Returns the number of those.
    pub fn upload_photos(&self, users: &[Account], phones: usize, bytes: usize, ready: impl Fn() + Sync) -> usize {
        let disconnections = AtomicUsize::new(0);
        self.in_threads(phones, |phone| {
            let user = &users[phone / DEVICES_PER_USER];
            let login = user.connect(Version::V5, &format!("uploader-{phone}")).keep_alive(0);
            let mut client = Some(self.site.connect(phone, &login));
            let (disconnections, topic) = (&disconnections, format!("bulk/{}", user.userid));
            ready();
            move |round| {
                let id = format!("photo-{phone}-{round}");
                let photo = Publish::new(&topic, payload(&id, bytes), 1);
                retry(|| {
                    client = client.take().or_else(|| self.site.node(phone).connect(&login).into_client());
                    let is_stored = client.as_mut().is_some_and(|client| is_acknowledged(client, &photo));
                    disconnections.fetch_add(client.take_if(|_| !is_stored).iter().len(), Ordering::Relaxed);
                    is_stored
                });
                self.archive.expect([id]);
            }
        });
        println!("photos: {disconnections:?} disconnections");
        disconnections.into_inner()
    }

    /// A worker sends a picture to each of these clean sessions, which read nothing. It must never be disconnected.
    pub fn send_pictures(&self, users: &[Account], receivers: usize, bytes: usize) {
        let mut worker = self.site.backend("worker");
        self.repeat(|_| {
            let topic = |number: usize| format!("chat/{}/pictures/{number}", users[number / DEVICES_PER_USER].userid);
            let receive = |number: usize| {
                let login = users[number / DEVICES_PER_USER].connect(Version::V5, &format!("receiver-{number}"));
                let mut client = self.site.connect(0, &login.keep_alive(0));
                rustix::net::sockopt::set_socket_recv_buffer_size(client.stream.socket().unwrap(), 16 << 10).unwrap();
                client.subscribe(&[&topic(number)]);
                client
            };
            let _receivers: Vec<_> = (0..receivers).map(receive).collect();
            for number in 0..receivers {
                let picture = Publish::new(topic(number), payload("picture", bytes), 1);
                assert!(is_acknowledged(&mut worker, &picture), "the worker was disconnected at picture {number}");
            }
        });
    }

    /// Runs senders that `start` prepares, and returns the sum of their rounds.
    fn in_threads<S: FnMut(usize)>(&self, count: usize, start: impl Fn(usize) -> S + Sync) -> usize {
        thread::scope(|scope| {
            let start = &start;
            let threads: Vec<_> = (0..count).map(|number| scope.spawn(move || self.repeat(start(number)))).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).sum()
        })
    }

    fn repeat(&self, mut send: impl FnMut(usize)) -> usize {
        (0..).take_while(|round| *round == 0 || Instant::now() < self.until).map(&mut send).count()
    }
}

/// Creates enough users for this many devices.
pub fn users(site: &Site, name: &str, devices: usize) -> Vec<Account> {
    (0..devices.div_ceil(DEVICES_PER_USER)).map(|number| site.node(0).user(&format!("{name}{number}"))).collect()
}

/// Returns `false` if the connection ends first.
fn is_acknowledged(client: &mut Client, message: &Publish) -> bool {
    client.send_publish(message);
    match client.next(PATIENCE) {
        Event::Packet(Packet::Ack { code: 0, .. }) => true,
        Event::Packet(Packet::Disconnect { .. }) | Event::Closed => false,
        other => panic!("{other:?}"),
    }
}

fn retry(mut succeeds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !succeeds() {
        assert!(began.elapsed() < PATIENCE, "the site does not take the message");
        thread::sleep(RETRY_PAUSE);
    }
}
