//! Imports old stores into a `State`.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use ciqadamq_codec::Decoder;
use ciqadamq_core::Health;
use ciqadamq_session_state::*;

use crate::OldStore;

const PROCESS: Process = Process { node: 1, boot: 1 };

pub(super) fn open(dir: &Path, node: NodeId) -> Option<OldStore> {
    OldStore::open(dir, node, Duration::ZERO, &Health::new()).unwrap()
}

/// All steps of the nodes 1, 2, ..., in an order in which they could be committed.
pub(super) fn steps(dirs: &[impl AsRef<Path>]) -> Vec<(NodeId, Import)> {
    let (mut first, mut second) = (Vec::new(), Vec::new());
    for (node, dir) in (1..).zip(dirs) {
        let store = open(dir.as_ref(), node).unwrap();
        let push = |steps: &mut Vec<_>, step| {
            steps.push((node, step));
            Ok(())
        };
        store.sessions(&mut |step| push(&mut first, step)).unwrap();
        first.push((node, Import::SessionsDone));
        store.outboxes(&mut |step| push(&mut second, step)).unwrap();
        second.push((node, Import::Done));
    }
    [first, second, vec![(1, Import::Open)]].concat()
}

#[derive(Default)]
pub(super) struct Replica {
    pub(super) state: State,
    pub(super) payloads: BTreeMap<PayloadId, Blob>,
    sequences: BTreeMap<NodeId, u64>,
}

impl Replica {
    /// Applies the steps, and restarts from a snapshot.
    pub(super) fn import(mut self, steps: &[(NodeId, Import)]) -> Self {
        steps.iter().for_each(|(node, step)| self.apply(*node, Command::Import(Box::new(step.clone()))));
        let restored = State::decode(RaftGroupId(1), &self.state.encode(RaftGroupId(1)).unwrap()).unwrap();
        assert!(restored == self.state);
        Self { state: restored, ..self }
    }

    fn apply(&mut self, node: NodeId, command: Command) {
        let (process, sequence) = (Process { node, ..PROCESS }, self.sequences.entry(node).or_default());
        *sequence += 1;
        let records =
            vec![Record::Join { process, replaces: None }, Record::Proposal { process, sequence: *sequence, command }];
        // No limit applies to an import.
        let limits = Limits {
            queue_messages: 1,
            queue_bytes: 1,
            store_messages: 1,
            store_bytes: 1,
            retained_per_user: 1,
            store_memory: ciqadamq_session_state::MemoryLimit::None,
        };
        let effects = self.state.apply(self.state.applied() + 1, &Entry { leader: PROCESS, time: 0, limits, records });
        assert!(effects.addressed.iter().any(|(_, effect)| matches!(effect, Effect::Reply(_, Ok(_)))), "{effects:?}");
        self.payloads.extend(effects.stored);
        effects.released.iter().for_each(|id| drop(self.payloads.remove(id)));
    }

    pub(super) fn text(&self, delivery: &Delivery) -> String {
        let message = Decoder::default().message(&self.payloads[&delivery.payload].0);
        message.map_or("PUBREL".into(), |(_, publish)| String::from_utf8_lossy(&publish.payload).into())
    }

    /// Resumes a session, and returns all its messages.
    pub(super) fn resume(&mut self, client_id: &str) -> Vec<String> {
        let session = self.state.session(client_id).unwrap();
        let attach = Attach {
            client_id: client_id.into(),
            owner: session.owner.clone(),
            claim: Some((session.attach_epoch, Claim::Resume)),
            clean_start: false,
            expiry_secs: 60,
            will: None,
            details: Blob::default(),
            window: std::num::NonZeroU16::MAX,
            window_bytes: u64::MAX,
            sessions_max: 0,
        };
        self.apply(1, Command::Attach(Box::new(attach)));
        self.state.session(client_id).unwrap().in_flight().map(|(_, delivery)| self.text(delivery)).collect()
    }
}
