//! The deprecated plugin on a server with rmqtt's own listener.
#![allow(deprecated)]

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_session_store::engine::{Deps, Restored, Whose, register};
use ciqadamq_session_store::{Store, StoreConfig};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Client, Connect, Link, Version, eventually, free_addresses};
use prometheus::Registry;
use rmqtt::context::ServerContext;
use rmqtt::net::Builder;
use rmqtt::server::MqttServer;
use tokio::runtime::Runtime;

fn deps(store: &Arc<Store>) -> Deps {
    Deps {
        store: store.clone(),
        principals: Arc::default(),
        health: Arc::default(),
        message_expiry: Duration::from_secs(600),
        retained: true,
        cut: None,
        elsewhere: None,
        other_moves: None,
        add_held: None,
        in_order: None,
        whose: Arc::new(|_, _| Ok(Whose::Own)),
    }
}

fn start(dir: &Path, addr: SocketAddr) -> (Runtime, Arc<Store>, Restored) {
    let store = Arc::new(Store::open(StoreConfig { segment_bytes: 1 << 16, ..StoreConfig::at(dir) }).unwrap());
    let runtime = Runtime::new().unwrap();
    let restored = runtime.block_on(async {
        let (scx, registry) = (ServerContext::new().busy_check_enable(false).build().await, Registry::new());
        let clustered = Deps { in_order: Some(Arc::new(|_| ())), ..deps(&store) };
        assert!(
            register(&scx, clustered, &registry).await.is_err_and(|error| error.to_string().contains("single node"))
        );
        let keeper = register(&scx, deps(&store), &registry).await.unwrap();
        let listener = Builder::new().laddr(addr).reuseaddr(Some(true)).bind().unwrap().tcp().unwrap();
        let server = MqttServer::new(scx).listener(listener).build();
        let restored = keeper.restore(Arc::new(|_, id| Ok(id.client_id != "revoked"))).await.unwrap();
        tokio::spawn(keeper.clone().settle_strays(Arc::new(|_, _| Ok(true))));
        assert!(Arc::ptr_eq(&keeper.outbox(), &keeper.outbox()));
        tokio::spawn(server.run());
        restored
    });
    (runtime, store, restored)
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for path in std::fs::read_dir(from).unwrap().map(|entry| entry.unwrap().path()) {
        let target = to.join(path.file_name().unwrap());
        if path.is_dir() { copy(&path, &target) } else { std::fs::copy(&path, &target).map(drop).unwrap() }
    }
}

#[test]
fn sessions_queues_and_retained_messages_survive_a_restart() {
    for version in Version::COMMON {
        let (root, [first, second]) = (tempfile::tempdir().unwrap(), free_addresses());
        let clean = |client_id| Connect::new(version, Link::Tcp, client_id);
        let resume = |client_id, addr| Client::connect(&clean(client_id).persistent(600), addr).accepted().0;
        let (_runtime, store, _) = start(&root.path().join("first"), first);
        let _others = [resume("revoked", first), resume("backend", first)];
        let (mut backend, _) = Client::connect(&clean("backend"), first).accepted();
        let mut phone = resume("phone", first);
        phone.subscribe(&["chat", "removed"]);
        phone.unsubscribe(&["removed"]);
        let [_, in_flight] = [true, false].map(|is_acknowledged| {
            phone.auto_ack = is_acknowledged;
            backend.publish_ok("chat", "sent", 1);
            phone.expect("chat", "sent").packet_id
        });
        assert!(phone.ping());
        phone.disconnect();
        backend.publish_ok("chat", "queued", 2);
        let retained = [("state/a", "old"), ("state/a", ""), ("state/b", "kept")];
        backend.publish_burst(retained.map(|(topic, payload)| Publish::new(topic, payload, 1).retained()));
        store.close();

        // rmqtt's context refers to itself, so it keeps the first directory locked until the process ends.
        copy(&root.path().join("first"), &root.path().join("second"));
        let (_runtime, store, restored) = start(&root.path().join("second"), second);
        assert_eq!(restored, Restored { sessions: 1, messages: 2, withdrawn: 1, ..Restored::default() });
        let (mut backend, _) = Client::connect(&clean("backend"), second).accepted();
        backend.publish_ok("removed", "unwanted", 1);
        backend.publish_ok("chat", "new", 1);
        let mut phone = resume("phone", second);
        assert_eq!(phone.expect("chat", "sent").packet_id, in_flight);
        phone.expect("chat", "queued");
        phone.expect("chat", "new");
        phone.subscribe(&["state/+"]);
        phone.expect("state/b", "kept");
        eventually("the queue is empty", || (store.status().owed == 0).then_some(()));
    }
}
