//! The deprecated calls on a server with rmqtt's own listener.
#![allow(clippy::unwrap_used)]

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{Principals, SessionControl as _, SessionQuery, Waiting};
use ciqadamq_tests::{Client, Connect, Link, Version, eventually, free_addresses};
use prometheus::Registry;
use rmqtt::context::ServerContext;
use rmqtt::net::Builder;
use rmqtt::server::MqttServer;
use rmqtt::types::Id;
use tokio::runtime::Runtime;

use crate::login::tests::{CHEAP, directory_of_alice};
use crate::{Auth, AuthConfig, AuthDeps, Connection, EnginePeer, HashPool, Sessions, register};

struct Server {
    runtime: Runtime,
    addr: SocketAddr,
    sessions: Arc<Sessions>,
    auth: Arc<Auth>,
}

impl Server {
    fn start(engine_peer: Option<EnginePeer>) -> Self {
        let [addr] = free_addresses();
        let runtime = Runtime::new().unwrap();
        let scx = runtime.block_on(ServerContext::new().busy_check_enable(false).build());
        let principals = Arc::new(Principals::default());
        let sessions = Arc::new(Sessions::new(scx.clone(), principals.clone(), engine_peer));
        let auth = runtime.block_on(async {
            let deps = AuthDeps {
                directory: directory_of_alice("secret"),
                rules: None,
                may_subscribe: None,
                principals,
                pool: Arc::new(HashPool::start(1, 8, Duration::from_secs(30), CHEAP).unwrap()),
                sessions: sessions.clone(),
                remote: None,
            };
            let auth = register(&scx, &AuthConfig::default(), deps, &Registry::new()).await.unwrap();
            let listener = Builder::new().laddr(addr).reuseaddr(Some(true)).allow_anonymous(false).bind().unwrap();
            tokio::spawn(MqttServer::new(scx).listener(listener.tcp().unwrap()).build().run());
            auth
        });
        Self { runtime, addr, sessions, auth }
    }

    fn connect(&self, client_id: &str) -> (Client, Id) {
        let login = Connect::new(Version::V5, Link::Tcp, client_id).login("alice", "secret").persistent(600);
        let (mut client, _) = Client::connect(&login, self.addr).accepted();
        assert!(client.ping());
        let session = self.runtime.block_on(self.sessions.entry(client_id)).session().unwrap();
        (client, session.id.clone())
    }
}

#[test]
fn cut_closes_only_the_named_connection() {
    let server = Server::start(None);
    let (mut phone, id) = server.connect("phone");
    let (mut tablet, _) = server.connect("tablet");
    server.sessions.cut(&id);
    phone.expect_closed();
    assert!(tablet.ping());
}

#[test]
fn drain_gives_the_reason_and_keeps_persistent_sessions() {
    let server = Server::start(None);
    let (mut phone, _) = server.connect("phone");
    assert!(server.runtime.block_on(server.sessions.drain(Duration::from_secs(30))));
    assert_eq!(phone.expect_closed(), Some(0x8B));
    let query = SessionQuery { limit: 10, ..SessionQuery::default() };
    eventually("the session is offline", || {
        server.runtime.block_on(server.sessions.list(&query)).pop().filter(|it| !it.online)
    });
}

#[test]
fn a_connection_names_the_peer_that_rmqtt_sees() {
    let peer = SocketAddr::from(([127, 0, 0, 1], 4000));
    let server = Server::start(Some(Arc::new(move |_| Some(peer))));
    let (_phone, id) = server.connect("phone");
    assert_eq!(server.sessions.connection(&id), Some(Connection { local_port: server.addr.port(), peer }));
}

#[test]
fn a_listing_takes_its_counts_from_waiting() {
    struct Counts;
    impl Waiting for Counts {
        fn waiting(&self, client_id: &str) -> Option<(usize, usize)> {
            (client_id == "phone").then_some((7, 2))
        }
    }
    let server = Server::start(None);
    let _clients = [server.connect("phone"), server.connect("tablet")];
    server.sessions.set_waiting(Arc::new(Counts));
    let listed = server.runtime.block_on(server.sessions.list(&SessionQuery { limit: 10, ..SessionQuery::default() }));
    let counts: Vec<_> = listed.iter().map(|session| (session.queued, session.inflight)).collect();
    assert_eq!(counts, [(7, 2), (0, 0)]);
}

#[test]
fn owners_are_named_by_userid_until_they_are_revoked() {
    let server = Server::start(None);
    let _phone = server.connect("phone");
    let owners = server.auth.owners();
    assert_eq!([owners.person("alice"), owners.person("ua")], ["ua", "/ua"]);
    assert_eq!(server.runtime.block_on(owners.owner("phone")).as_deref(), Some("ua"));
    assert_eq!(server.runtime.block_on(owners.owner("tablet")), None);
    server.sessions.principals.get("phone").unwrap().withdraw();
    assert_eq!(server.runtime.block_on(owners.owner("phone")), None);
}
