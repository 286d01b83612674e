//! The two ways in which a log starts from other data: a restore, and the import of unreplicated stores.

use std::collections::BTreeMap;
use std::num::NonZeroU16;

use ciqadamq_session_state::{
    Addressee, BackupId, Blob, Command, Delay, Identities, Import, ImportedDelivery, ImportedSession, Letter, NodeId,
    Operation, PayloadId, QoS, Receipt, Refusal, Restore, Saved, SavedExtra, Stage,
};
use rand::Rng as _;

use crate::history::{History, UNLIMITED};
use crate::mqtt::CLIENTS;
use crate::script::message;

const BACKUP: BackupId = [1; 32];
const MESSAGES: u64 = 6;

/// A scripted restore stops at the store's limit and its reserve, and continues once the limit is raised.
pub fn oversized_restore(log: &mut History) {
    const FITTING: u64 = 12;
    let content = |number| Restore::Item(number, Some(Saved::Content(PayloadId(number + 1), 10, Blob::default())));
    log.limits.store_messages = 10;
    log.restore_step(Restore::Begin);
    (0..=FITTING).for_each(|number| log.restore_step(content(number)));
    assert_eq!((log.restored_items(), log.refused(Refusal::StoreFull)), (FITTING, 1));
    log.limits = UNLIMITED;
    log.restore_step(content(FITTING));
    log.restore_step(Restore::End(FITTING + 1));
    assert!(!log.state.is_restoring());
}

/// A user's delayed messages keep their sender through a restore. One is due before the restore ends, and must wait for that.
pub fn restore_of_delayed_messages(log: &mut History) {
    let mut source = History::scripted(log.version);
    source.log_in(&["user"], 10);
    for secs in [1, 3600] {
        let publisher = Some((source.handle_of("user"), None));
        source.operate(Operation::Delay(Box::new(Delay { message: message("in", 10), secs, publisher })));
    }
    source.commit();

    log.restore(source, log.version);
    assert_eq!(log.state.delayed_after(None).count(), 2);
    log.drive();
    log.commit();
    assert_eq!(log.state.delayed_after(None).count(), 1);
}

impl History {
    /// Restores a backup of another log, and upgrades to `version` before the last step.
    pub fn restore(&mut self, source: Self, version: u16) {
        self.now = source.now;
        let (items, mut extras) = source.state.into_backup(source.now);
        let mut items: Vec<_> = items.iter().collect();
        let deliveries = items.iter_mut().flat_map(Saved::deliveries_mut);
        let deliveries = deliveries.chain(extras.iter_mut().flat_map(SavedExtra::deliveries_mut));
        let sizes: BTreeMap<_, _> = deliveries.map(|delivery| (delivery.payload, delivery.size)).collect();
        let contents = sizes.into_iter().map(|(id, size)| Saved::Content(id, size, Blob::default()));

        let limits = self.limits;
        if self.rng.random_bool(0.6) {
            self.limits = UNLIMITED;
        }
        self.restore_step(Restore::Begin);
        for item in contents.chain(items) {
            self.restore_step(Restore::Item(self.restored_items(), Some(item)));
        }
        for extra in extras {
            self.operate(Operation::Restore(Box::new((BACKUP, self.restored_items(), extra))));
            self.commit();
        }
        self.restore_step(Restore::Begin);
        self.restore_step(Restore::Item(0, None));
        self.restore_step(Restore::End(u64::MAX));
        self.now += 2000;
        self.drive();
        self.run(5);
        self.upgrade(version);
        self.restore_step(Restore::End(self.restored_items()));
        self.limits = limits;
    }

    /// Two nodes import overlapping sets of sessions.
    pub fn import(&mut self) {
        for node in [1, 2] {
            for number in 0..MESSAGES {
                let message = self.message("");
                self.import_step(node, Import::Message { number, message, expires_at: self.now + 20_000 });
            }
            for client_id in CLIENTS {
                if self.rng.random_bool(0.7) {
                    let session = self.imported_session(client_id);
                    self.import_step(node, Import::Session(session));
                }
            }
            let message = self.message("a1");
            self.import_step(node, Import::Retained { message, created_at: self.now });
            self.import_step(node, Import::Receipts(vec![Receipt::Letter(3 - node, 1, 0)]));
            self.import_step(node, Import::SessionsDone);
        }
        for node in [1, 2] {
            for number in 0..MESSAGES {
                let letter = self.letter(node, number);
                self.import_step(node, Import::Outbox(letter));
            }
            self.import_step(node, Import::Done);
        }
        self.import_step(1, Import::Open);
    }

    /// The number of the next item. A store that is too small refuses some items, so the caller cannot count them.
    fn restored_items(&self) -> u64 {
        self.state.restore_progress().map_or(0, |progress| progress.items)
    }

    fn restore_step(&mut self, step: Restore) {
        self.propose(Command::Restore(Box::new((BACKUP, step))));
        self.commit();
    }

    fn import_step(&mut self, node: NodeId, step: Import) {
        self.propose_from(node, Command::Import(Box::new(step)), Identities::default());
        self.commit();
    }

    fn imported_session(&mut self, client_id: &str) -> ImportedSession {
        let first_stage = self.pick(&[Stage::Queued, Stage::PerhapsSent, Stage::Sent, Stage::Received]);
        let delivery = |(number, stage)| ImportedDelivery {
            number,
            packet_id: NonZeroU16::MIN.saturating_add(number as u16),
            stage,
            qos: QoS::ExactlyOnce,
            retain: false,
            subscription_ids: Vec::new(),
        };
        ImportedSession {
            client_id: client_id.into(),
            owner: self.owner(client_id),
            is_leaving: self.rng.random_bool(0.2),
            connected_at: self.now - self.rng.random_range(0..100),
            expiry_secs: 600,
            subscriptions: vec![self.subscription(client_id), self.subscription(client_id)],
            queue: [(0, first_stage), (self.rng.random_range(1..MESSAGES), Stage::Queued)].map(delivery).into(),
            ..ImportedSession::default()
        }
    }

    fn letter(&mut self, node: NodeId, number: u64) -> Letter {
        let addressee = Addressee {
            client_id: self.pick(&CLIENTS).into(),
            key: None,
            qos: QoS::AtLeastOnce,
            retain: false,
            subscription_ids: Vec::new(),
        };
        Letter {
            number,
            target: 3 - node,
            receipt: Receipt::Letter(node, 1, number),
            origin: None,
            is_repeat: self.rng.random(),
            published_at: self.now,
            addressees: vec![addressee],
        }
    }
}
