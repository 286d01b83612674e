//! oidc-provider and `ciqadamq-client`, with the credentials of the guide.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{fs, thread};

use ciqadamq_tests::{
    Broker, BrokerOptions, Client, Cluster, Script, Version, WAIT, eventually, free_addresses, programs, unix_secs,
};
use serde_json::{Value, json};

use super::signing::Key;
use super::{claims, lists_oidc_problem, login, trusting, wait_for_problem};

const BATCH: usize = 5;
const PAUSE: Duration = Duration::from_millis(20);

/// A backend that keeps sending to the phone, and needs each message back.
struct Conversation {
    returned: Arc<AtomicUsize>,
    stop: mpsc::Sender<()>,
    thread: thread::JoinHandle<()>,
}

impl Conversation {
    fn start(mut backend: Client) -> Self {
        backend.subscribe(&["chatsync"]);
        let (returned, (stop, stopped)) = (Arc::new(AtomicUsize::new(0)), mpsc::channel());
        let count = returned.clone();
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                let first = count.load(Ordering::Relaxed);
                let mut missing: BTreeSet<_> = (first..first + BATCH).map(|number| number.to_string()).collect();
                missing.iter().for_each(|text| backend.publish_ok("chat/alice/m", text, 1));
                while !missing.is_empty() {
                    let message = backend.message_within(4 * WAIT).unwrap_or_else(|_| panic!("lost: {missing:?}"));
                    missing.remove(&message.text());
                }
                count.fetch_add(BATCH, Ordering::Relaxed);
            }
        });
        Self { returned, stop, thread }
    }

    #[track_caller]
    fn wait_for_progress(&self) {
        let wanted = self.returned.load(Ordering::Relaxed) + 2 * BATCH;
        eventually("messages return", || (self.returned.load(Ordering::Relaxed) >= wanted).then_some(()));
    }

    fn finish(self) {
        drop(self.stop);
        self.thread.join().unwrap();
    }
}

/// Has the phone use its latest token on this node, and returns whether its session is `new` or `resumed`.
#[track_caller]
fn connect(phone: &mut Script, node: &Broker) -> String {
    phone.ask(&format!("connect {}", node.tcp))
}

#[test]
fn mqtt_js_keeps_its_messages_and_presence_through_renewal_rotation_and_outage_on_three_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let (certificate, key) = (dir.path().join("certificate.pem"), dir.path().join("key.pem"));
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    fs::write(&certificate, issued.cert.pem()).unwrap();
    fs::write(&key, issued.signing_key.serialize_pem()).unwrap();
    let [addr] = free_addresses();
    let issuer = format!("https://{addr}");
    let mut node = programs::oidc_provider();
    node.arg(programs::script("oidc/provider.js")).arg(addr.port().to_string()).args([&certificate, &key]);
    let mut provider = Script::start(&mut node);
    provider.ask("start");

    let options = trusting(&issuer, BrokerOptions::new());
    let distrustful = Broker::start(options.clone());
    wait_for_problem(&distrustful, "certificate");
    assert_eq!(distrustful.rest.metric("ciqadamq_oidc_keys", &[]), 0.0);
    drop(distrustful);

    let options = options.set("auth.oidc.ca_file", certificate.to_str().unwrap()).set("presence.grace_secs", 60);
    let mut cluster = Cluster::start_lean(3, |_| options.clone());
    let root = cluster[1].superuser("root");
    let mut presence = cluster[1].connect(&root.connect(Version::V5, "presence").keep_alive(0)).accepted().0;
    presence.subscribe(&["$events/presence/alice", "$events/presence/marker"]);
    let mut node = programs::client_js();
    node.env("NODE_EXTRA_CA_CERTS", &certificate).arg(programs::script("oidc/phone.js")).arg(&issuer);
    let mut phone = Script::start(&mut node);

    let first_key = phone.ask("login");
    assert_eq!(connect(&mut phone, &cluster[1]), "new");
    let backend = root.connect(Version::V5, "backend").persistent(600).keep_alive(0);
    let conversation = Conversation::start(cluster[1].connect(&backend).accepted().0);
    let resume = |phone: &mut Script, node: &Broker| {
        conversation.wait_for_progress();
        assert_eq!(connect(phone, node), "resumed");
        conversation.wait_for_progress();
    };
    for n in [1, 2, 3] {
        assert_eq!(phone.ask("refresh"), first_key);
        resume(&mut phone, &cluster[n]);
    }

    provider.ask("rotate");
    assert_ne!(phone.ask("refresh"), first_key);
    for n in [3, 2] {
        resume(&mut phone, &cluster[n]);
        assert_eq!(cluster[n].rest.metric("ciqadamq_oidc_tokens_total", &["unknown_key"]), 0.0);
    }

    provider.ask("stop");
    cluster[3].restart();
    wait_for_problem(&cluster[1], "Node 3 reports oidc-refresh");
    let any_token = Key::new("ES256", "any").sign(&claims(&issuer, "bob"));
    cluster[3].connect(&login("bob", &any_token)).unavailable();
    resume(&mut phone, &cluster[3]);

    provider.ask("start");
    eventually("the problem ends", || (!lists_oidc_problem(&cluster[1])).then_some(()));
    phone.ask("refresh");
    resume(&mut phone, &cluster[1]);
    conversation.finish();

    let _marker = cluster[1].client(&cluster[1].user("marker"), Version::V5, "marker");
    let events = [(); 2].map(|()| serde_json::from_slice::<Value>(&presence.message().payload).unwrap());
    let events = events.map(|event| json!([event["userid"], event["online"]]));
    assert_eq!(events, [json!(["alice", true]), json!(["marker", true])]);

    let logout = cluster[1].rest.log_out("alice");
    eventually("the next second", || (unix_secs() > logout).then_some(()));
    phone.ask("refresh");
    assert_eq!(connect(&mut phone, &cluster[1]), "new");
    let conversation = Conversation::start(cluster[1].client(&root, Version::V5, "after"));
    conversation.wait_for_progress();
    conversation.finish();
}
