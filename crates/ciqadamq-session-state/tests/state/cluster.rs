//! Replicas around an abstract committed log. The caller decides when each one proposes and applies.

use std::collections::BTreeMap;

use ciqadamq_session_state::*;

use crate::values::*;

const CONFIG: NodeConfig = NodeConfig { pending_bytes_max: 600, retry_millis: 200 };

/// A state and its payloads.
#[derive(Default, PartialEq, Debug)]
pub struct Store {
    pub state: State,
    pub payloads: BTreeMap<PayloadId, String>,
}

impl Store {
    /// Without a later version and its policy, the entry is applied under version 1.
    fn apply(&mut self, entry: &Entry, policy: Option<(u16, &Policy)>) -> Effects {
        let index = self.state.applied() + 1;
        let effects = match policy {
            None => self.state.apply(index, entry),
            Some((version, policy)) => {
                let &Entry { leader, time, limits, .. } = entry;
                let mut changes = vec![Change::Configure(Box::new(policy.clone()))];
                changes.extend(entry.records.iter().cloned().map(Change::from));
                let bytes = VersionedEntry { version, leader, time, limits, changes }.encode(GROUP).unwrap();
                self.state.apply_encoded(index, GROUP, &bytes).unwrap().effects
            }
        };
        self.take(&effects);
        effects
    }

    pub fn take(&mut self, effects: &Effects) {
        for (id, content) in &effects.stored {
            assert_eq!(self.payloads.insert(*id, text_of(content)), None);
        }
        for id in &effects.released {
            self.payloads.remove(id).expect("a payload was released twice");
        }
    }

    /// The content of a delivery, or a description of the event about it.
    ///
    /// A listed user's userid replaces the placeholder.
    pub fn text(&self, delivery: &Delivery) -> String {
        let content = &self.payloads[&delivery.payload];
        let content = &match delivery.userid() {
            Some(userid) => content.replace(ciqadamq_core::USERID_LEVEL, userid),
            None => content.clone(),
        };
        let Some(event) = delivery.event() else { return content.clone() };
        let to = event.client_id.as_ref().unwrap_or(&event.userid);
        match event.kind {
            MessageEventKind::Push(reason) => format!("push {content} to {to}: {}", reason.as_str()),
            _ => format!("{to} got {content}"),
        }
    }

    /// Decoding rebuilds every index and reference count, so this also checks the ones that `apply` maintains.
    pub fn snapshot(&self) -> Self {
        let state = State::decode(GROUP, &self.state.encode(GROUP).unwrap()).unwrap();
        assert_eq!(state, self.state, "a snapshot differs from its source");
        assert_eq!(self.state.snapshot().into_state(), self.state, "a copy differs from its source");
        assert!(state.payloads().eq(self.payloads.keys().copied()), "a payload has leaked");
        Self { state, payloads: self.payloads.clone() }
    }
}

pub struct Replica {
    pub process: Process,
    pub store: Store,
    pub node: Node,
    pub events: Vec<Event>,
    pub is_running: bool,
}

impl Replica {
    pub fn start(node: usize, boot: u64, store: Store) -> Self {
        let process = Process { node: node as u64, boot };
        Self { process, store, node: Node::new(process, CONFIG), events: Vec::new(), is_running: true }
    }

    /// Claims the session that this replica knows, unless the command has a claim.
    pub fn attach(&mut self, attach: Attach) -> Result<ConnectionId, ProposeError> {
        let known = self.store.state.session(&attach.client_id).map(|session| (session.attach_epoch, Claim::Resume));
        self.node.attach(Attach { claim: attach.claim.or(known), ..attach })
    }

    /// Proposes the due Wills on the topic `will`, and returns the records for the leader.
    pub fn poll(&mut self, now: Millis) -> Vec<Record> {
        while let Some((client_id, will)) = self.node.poll_will(&self.store.state) {
            let message = Some(Box::new(message("will", Q2, &self.store.payloads[&will.payload])));
            self.node.submit(Command::PublishWill { client_id, epoch: will.epoch, message }).unwrap();
        }
        let changes = self.node.poll_changes(&self.store.state, now as u64, 400);
        changes.iter().filter_map(Change::record).cloned().collect()
    }
}

pub struct Cluster {
    pub replicas: Vec<Replica>,
    pub leader: usize,
    pub now: Millis,
    pub limits: Limits,
    /// The index from which version 3 is in force, the one for version 4, and the policy.
    ///
    /// Version 5 starts at twice the index of version 4, version 6 50 entries later, and the latest after 50 more.
    pub upgrade: Option<(u64, u64, Policy)>,
    pub log: Vec<(Entry, Effects)>,
    /// Applies every entry at its commit, and never restarts.
    pub head: Store,
}

impl Cluster {
    pub fn new(nodes: usize) -> Self {
        let replicas = (0..nodes).map(|node| Replica::start(node, 100, Store::default())).collect();
        Self {
            replicas,
            leader: 0,
            now: 1_000_000,
            limits: LIMITS,
            upgrade: None,
            log: Vec::new(),
            head: Store::default(),
        }
    }

    pub fn commit(&mut self, records: Vec<Record>) {
        // The clocks of the nodes differ.
        let time = self.now + self.leader as Millis * 100;
        let entry = Entry { leader: self.replicas[self.leader].process, time, limits: self.limits, records };
        let effects = self.head.apply(&entry, policy_after(&self.upgrade, &self.head));
        self.log.push((Entry::decode(GROUP, &entry.encode(GROUP).unwrap()).unwrap(), effects));
    }

    /// Applies one entry, if the replica is behind.
    pub fn apply(&mut self, node: usize) -> bool {
        let Replica { store, node, events, .. } = &mut self.replicas[node];
        let Some((entry, expected)) = self.log.get(store.state.applied() as usize) else { return false };
        let effects = store.apply(entry, policy_after(&self.upgrade, store));
        assert_eq!(effects, *expected, "replicas differ in their effects");
        events.extend(node.applied(&store.state, effects.addressed));
        true
    }

    pub fn install(&mut self, node: usize) {
        let Replica { store, node, events, .. } = &mut self.replicas[node];
        *store = self.head.snapshot();
        events.extend(node.installed(&store.state));
    }

    pub fn notices(&self) -> impl Iterator<Item = &Notice> {
        let all = self.log.iter().flat_map(|(_, effects)| &effects.addressed);
        all.filter_map(|(_, effect)| if let Effect::Notice(notice) = effect { Some(notice) } else { None })
    }

    /// The Client Identifier, or an empty string for a group, and the content of each message dropped for a reason.
    pub fn dropped(&self, reason: DropReason) -> Vec<(&str, &str)> {
        let stored = self.log.iter().flat_map(|(_, effects)| &effects.stored);
        let texts: BTreeMap<_, _> = stored.map(|(id, content)| (id, str::from_utf8(&content.0).unwrap())).collect();
        let dropped = self.notices().filter_map(|notice| match notice {
            Notice::Dropped(to, delivery, why) if *why == reason => {
                Some((to.as_deref().unwrap_or_default(), texts[&delivery.payload]))
            }
            _ => None,
        });
        dropped.collect()
    }
}

fn policy_after<'a>(upgrade: &'a Option<(u64, u64, Policy)>, store: &Store) -> Option<(u16, &'a Policy)> {
    let (version_3, version_4, policy) = upgrade.as_ref()?;
    let index = store.state.applied() + 1;
    (index >= *version_3).then_some((
        if index >= 2 * *version_4 + 100 {
            LATEST_VERSION
        } else if index >= 2 * *version_4 + 75 {
            7
        } else if index >= 2 * *version_4 + 50 {
            6
        } else if index >= 2 * *version_4 {
            5
        } else if index >= *version_4 {
            4
        } else {
            3
        },
        policy,
    ))
}

/// The content of a message, or a description of an event.
pub fn text_of(content: &Blob) -> String {
    match UserEvent::decode(&content.0) {
        Some(UserEvent::Presence { userid, online, .. }) => {
            format!("{userid} {}", if online { "online" } else { "offline" })
        }
        Some(UserEvent::Offline { userid, content, .. }) => format!("{userid} misses {}", text_of(&content)),
        Some(UserEvent::Dropped { client_id, reason, .. }) => format!("{client_id} lost: {}", reason.as_str()),
        Some(about @ UserEvent::About(_)) => about.topic(),
        _ => String::from_utf8(content.0.to_vec()).unwrap(),
    }
}
