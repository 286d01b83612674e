//! The presence query and the presence events.

use std::collections::BTreeMap;
use std::thread;

use ciqadamq_tests::{
    Account, Broker, BrokerOptions, Client, Cluster, Random, Role, Version, WAIT, eventually, eventually_within,
};
use serde_json::{Value, json};

const USERS: usize = 500;
const THREADS: usize = 20;
const EVENTS: &str = "$events/presence/+";

/// A user and what its devices really do.
struct Person {
    account: Account,
    /// The node and the connection of each device that is connected.
    devices: [Option<(u8, Client)>; 2],
    random: Random,
}

impl Person {
    fn client_id(&self, device: usize) -> String {
        format!("{}-{device}", self.account.userid)
    }

    /// A device that is connected already takes its own session over. The second device has a clean session.
    fn connect(&mut self, cluster: &Cluster, nodes: &[u8], device: usize) {
        let node = nodes[self.random.below(nodes.len() as u64) as usize];
        let connect = self.account.connect(Version::V5, &self.client_id(device)).keep_alive(0);
        let connect = if device == 0 { connect.persistent(3600) } else { connect };
        self.devices[device] = Some((node, cluster[node].connect_when_available(&connect).0));
    }

    fn act(&mut self, cluster: &Cluster, nodes: &[u8]) {
        let device = self.random.below(2) as usize;
        let action = self.random.below(6);
        let Some((_, client)) = self.devices[device].take_if(|_| action < 4) else {
            return self.connect(cluster, nodes, device);
        };
        match action {
            0 => client.disconnect(),
            1 => client.cut(),
            _ => {
                let path = format!("/api/v1/sessions/{}?keep_session={}", self.client_id(device), action == 2);
                let response = cluster[nodes[0]].rest.delete(&path);
                assert_eq!(response.status, 204, "{path}: {}", response.text());
            }
        }
    }

    fn connections(&self) -> usize {
        self.devices.iter().flatten().count()
    }
}

fn in_parallel(people: &mut [Person], work: impl Fn(&mut Person) + Sync) {
    thread::scope(|scope| {
        for part in people.chunks_mut(USERS / THREADS) {
            scope.spawn(|| part.iter_mut().for_each(&work));
        }
    });
}

#[track_caller]
fn query(node: &Broker, userids: &[&str]) -> Value {
    let response = node.rest.post("/api/v1/presence", &json!({"userids": userids}));
    assert_eq!(response.status, 200, "{}", response.text());
    response.json()["presence"].take()
}

/// The events before those of a new user, as the states of each userid.
fn events_so_far(node: &Broker, observer: &mut Client, marker: &str) -> BTreeMap<String, Vec<bool>> {
    let _marker = node.client(&node.user(marker), Version::V5, marker);
    let mut states: BTreeMap<String, Vec<bool>> = BTreeMap::new();
    loop {
        let event = observer.message().event("presence");
        if event["userid"] == marker {
            return states;
        }
        states.entry(event["userid"].as_str().unwrap().into()).or_default().push(event["online"].as_bool().unwrap());
    }
}

#[test]
fn events_alternate_and_end_in_the_real_state_through_moves_kicks_and_a_lost_node() {
    let mut random = Random::from_env();
    let mut cluster = Cluster::start(3, |_| BrokerOptions::new().set("mqtt.max_mqueue_len", 30_000));
    cluster.wait_session_voters(&[1, 2, 3]);
    let [victim, second, third] = cluster.by_role(Role::Leader);
    let root = cluster[1].superuser("root");
    cluster[victim].leave_session(&root, "observer", &[EVENTS]);
    let person =
        |n| Person { account: cluster[1].user(&format!("u{n}")), devices: [None, None], random: random.fork() };
    let mut people: Vec<_> = (0..USERS).map(person).collect();

    in_parallel(&mut people, |person| {
        person.connect(&cluster, &[1, 2, 3], 0);
        (0..4).for_each(|_| person.act(&cluster, &[second, victim, third]));
    });
    cluster.kill(victim);
    in_parallel(&mut people, |person| {
        for device in 0..2 {
            // Half of the lost devices return at once, perhaps before their node is marked down.
            if person.devices[device].take_if(|(node, _)| *node == victim).is_some() && person.random.below(2) == 0 {
                person.connect(&cluster, &[second, third], device);
            }
        }
    });

    let userids: Vec<_> = people.iter().map(|person| person.account.userid.as_str()).collect();
    for node in [second, third] {
        eventually_within(2 * WAIT, "the query agrees with the connections", || {
            let found = cluster[node].rest.post("/api/v1/presence", &json!({"userids": userids})).json();
            let agrees = |person: &Person| {
                let presence = &found["presence"][&person.account.userid];
                presence["devices"] == person.connections() && presence["online"] == (person.connections() > 0)
            };
            people.iter().all(agrees).then_some(())
        });
    }
    let states = events_so_far(&cluster[third], &mut cluster[second].resume_session(&root, "observer"), "marker");
    for person in &mut people {
        let userid = &person.account.userid;
        let states = &states[userid];
        assert!(states.iter().enumerate().all(|(n, online)| *online == (n % 2 == 0)), "{userid}: {states:?}");
        assert_eq!(states.last(), Some(&(person.connections() > 0)), "{userid}: {states:?}");
        assert!(person.devices.iter_mut().flatten().all(|(_, client)| client.ping()), "{userid} lost a connection");
    }
    let online = people.iter().filter(|person| person.connections() > 0).count();
    println!("{} events; {online} users are online", states.values().map(Vec::len).sum::<usize>());
    assert!(0 < online && online < USERS);

    cluster.kill(second);
    eventually("a node without a quorum refuses the query", || {
        (cluster[third].rest.post("/api/v1/presence", &json!({"userids": ["u1"]})).status == 503).then_some(())
    });
}

#[test]
fn only_the_first_and_the_last_device_cause_an_event() {
    let broker = Broker::start_default();
    let mut observer = broker.client(&broker.superuser("root"), Version::V5, "observer");
    observer.subscribe(&[EVENTS]);
    let phone_login = broker.user("ua");
    let tablet_login = broker.create("ua-tablet", "ua", false, false);
    let _taken_over = broker.client(&phone_login, Version::V5, "phone");
    let mut phone = broker.client(&phone_login, Version::V5, "phone");
    let tablet = broker.client(&tablet_login, Version::V311, "tablet");
    assert!(!phone.may_subscribe("$events/presence/ua"));

    let found = query(&broker, &["ua", "nobody"]);
    assert_eq!(found["ua"], json!({"online": true, "devices": 2, "last_seen": null}));
    assert_eq!(found["nobody"], json!({"online": false, "devices": 0, "last_seen": null}));
    let config = broker.config().display().to_string();
    let shown = String::from_utf8(broker.run(&["--config", &config, "presence", "ua", "nobody"]).stdout).unwrap();
    assert_eq!(shown, "USERID  ONLINE  DEVICES  LAST SEEN\nua      true    2        -\nnobody  false   0        -\n");

    tablet.disconnect();
    broker.rest.delete_user(&phone_login.username);
    let gone =
        eventually("ua is offline", || Some(query(&broker, &["ua"])).filter(|found| found["ua"]["online"] == false));
    assert!(gone["ua"]["last_seen"].is_i64(), "{gone}");
    assert_eq!(events_so_far(&broker, &mut observer, "marker")["ua"], [true, false]);
}

#[test]
fn the_grace_period_hides_a_short_drop() {
    let broker = Broker::start(BrokerOptions::new().set("presence.grace_secs", "10m"));
    let mut observer = broker.client(&broker.superuser("root"), Version::V5, "observer");
    observer.subscribe(&[EVENTS]);
    let user = broker.user("ua");
    broker.client(&user, Version::V5, "phone").cut();
    broker.rest.wait_gone("phone");
    let found = query(&broker, &["ua"]);
    assert_eq!((&found["ua"]["online"], &found["ua"]["devices"]), (&json!(true), &json!(0)));
    let _phone = broker.client(&user, Version::V5, "phone");
    assert_eq!(events_so_far(&broker, &mut observer, "marker")["ua"], [true]);
}

#[test]
fn a_query_takes_up_to_1000_userids() {
    let broker = Broker::start_default();
    let userids: Vec<_> = (0..=1000).map(|n| format!("{n:064}")).collect();
    let ask = |body: Value| broker.rest.post("/api/v1/presence", &body);
    assert_eq!(ask(json!({"userids": userids[..1000]})).json()["presence"].as_object().unwrap().len(), 1000);
    assert_eq!(ask(json!({"userids": []})).json(), json!({"presence": {}}));
    for (body, field) in [
        (json!({"userids": userids}), "userids"),
        (json!({"userids": "u1"}), "userids"),
        (json!({"userids": ["u1", 2]}), "userids[1]"),
        (json!({}), "userids"),
    ] {
        let response = ask(body);
        assert_eq!((response.status, &response.json()["field"]), (400, &json!(field)));
    }
}
