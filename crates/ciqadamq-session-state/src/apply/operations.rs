//! Applies the commands of cluster version 3 and later.

use super::{Apply, Outcome};
use crate::room::Room;
use crate::session::Role;
use crate::{ConnectionId, DiscardCause, Handle, Leave, Operation, QoS, Refusal, Reply, Session, SessionId};

impl Apply<'_> {
    pub(super) fn operation(&mut self, sequence: u64, operation: &Operation) -> Outcome {
        if let Some(handle) = operation.handle() {
            self.current(handle).ok_or(Refusal::Stale)?;
            self.requester = Some(handle.session);
        }
        let connection = ConnectionId(sequence);
        match operation {
            Operation::Attach(attach, receive_max) => {
                return self.attach(connection, attach, Some(*receive_max), Role::Unknown);
            }
            Operation::Connect(attach, client) => {
                let role = if client.is_superuser { Role::Superuser } else { Role::User };
                return self.attach(connection, attach, Some(client.receive_max), role);
            }
            Operation::Purge(handle) => return Ok(Reply::Published(self.purge(handle.session))),
            Operation::PurgeGroup(key) => return self.purge_group(key),
            Operation::Delay(delay) => return self.delay(delay),
            Operation::PublishDelayed(delayed, message) => return self.publish_delayed(*delayed, message.as_deref()),
            Operation::Restore(restore) => return self.restore_extra(restore.0, restore.1, &restore.2),
            Operation::Queue(command) => return self.queue_command(command, None),
            Operation::QueueFor(command, user) => return self.queue_command(command, Some(user)),
            Operation::Resolve(ticket, resolution) => return Ok(self.resolve(*ticket, resolution)),
            Operation::SetPolicy(..) if self.data.is_restoring() => return Err(Refusal::Restoring),
            Operation::SetPolicy(name, policy) => return self.change_policy(name, policy.as_deref()),
            Operation::PublishKeyed(_, keyed) => return self.publish_keyed(keyed),
            Operation::Exchange(command) => return self.exchange_command(command),
            Operation::PublishRouted(_, routed) => return self.publish_routed(routed, 0),
            Operation::PublishWithPriority(_, routed, priority) => return self.publish_routed(routed, *priority),
            Operation::QueueFlow(handle, flow) => self.apply_queue_flow(handle.session, flow),
            Operation::Yield(handle, detach, unsent) => {
                let leave = Leave { detach: *detach, unsent: *unsent, has_successor: true, idle_millis: 0 };
                self.detach(handle.session, leave);
            }
            Operation::Leave(handle, leave) => self.detach(handle.session, *leave),
            Operation::Flow(handle, flow) => self.apply_flow(handle.session, flow),
            Operation::Decline(handle, declined) => self.decline(handle.session, declined),
            Operation::ReportLoss(handle, reason) => self.note_loss(handle.session, *reason),
            Operation::Suspend(handle, is_suspended) => self.suspend(handle.session, *is_suspended),
            Operation::ForgetPresence(userid) => self.forget_presence(userid),
        }
        Ok(Reply::Done)
    }

    pub(super) fn current(&self, handle: Handle) -> Option<&Session> {
        self.data.sessions.get(&handle.session).filter(|session| session.epoch == handle.epoch)
    }

    /// An offline session also loses its unacknowledged QoS 1 messages. A QoS 2 exchange must be completed.
    fn purge(&mut self, id: SessionId) -> usize {
        self.unstream(id, &Room::Unlimited);
        // A purged message causes no push event.
        self.leave_watches(id);
        let Some(session) = self.data.sessions.get_mut(&id) else { return 0 };
        let mut purged = session.backlog.truncate(0);
        if session.link.is_none() {
            let sent = session.window.extract(|slot| slot.delivery.qos != QoS::ExactlyOnce);
            purged.extend(sent.into_iter().map(|slot| slot.delivery));
        }
        self.index.schedule(session);
        // Direct messages may wait behind the purged ones.
        self.out.wake(session);
        self.out.unused.extend(purged.iter().map(|delivery| delivery.payload));
        self.trace_session(id, DiscardCause::Purged, purged.len() as u64);
        purged.len()
    }

    fn suspend(&mut self, id: SessionId, is_suspended: bool) {
        if let Some(session) = self.data.sessions.get_mut(&id) {
            session.standing.is_suspended = is_suspended;
        }
        if is_suspended {
            self.leave_watches(id);
        }
    }
}
