//! Checks the order and the epoch of each proposal, and passes it to the owner of the table that it changes.

use super::{Apply, Outcome};
use crate::model::{Action, Connect, SessionAction, Step};
use crate::store::Quota;
use crate::timers::Timer;
use crate::{
    ConnectionId, Effect, EndReason, Refusal, Reply, SessionId, Subscription, amqp, delayed, events, gaps, publish,
    retained, sessions, streams, transfer, userids,
};

impl Apply<'_> {
    pub(super) fn step(&mut self, step: &Step<'_>) {
        match *step {
            Step::Join { process, replaces } => sessions::join(self, process, replaces),
            Step::Proposal { process, sequence, identities, ref action } => {
                // A proposal applies only if it is the next one of a registered process.
                if sessions::take_sequence(self, process, sequence) {
                    self.out.origin = process;
                    self.out.sequence = sequence;
                    let outcome =
                        self.check_identities(action, identities).and_then(|()| self.action(sequence, action));
                    self.out.tell(Effect::Reply(sequence, outcome));
                }
            }
            Step::NodeDown(process) => sessions::node_down(self, process),
            Step::Expire(limit) => self.expire(limit),
            Step::DropUnreadable(payloads) => self.drop_unreadable(payloads),
            Step::Configure(part) => self.data.settings.set(part),
        }
    }

    fn action(&mut self, sequence: u64, action: &Action<'_>) -> Outcome {
        if let Some(handle) = action.handle() {
            sessions::current(self, handle).ok_or(Refusal::Stale)?;
            self.requester = Some(handle.session);
        }
        match *action {
            Action::Beat => Ok(Reply::Done),
            Action::Rejoin => sessions::rejoin(self),
            Action::Connect(Connect { attach, receive_max, role, token }) => {
                sessions::attach(self, ConnectionId(sequence), attach, receive_max, role, token)
            }
            Action::Publish(None, ref message) => publish::publish_fully(self, message, Quota::Plugin),
            Action::Publish(Some(handle), ref message) => {
                let publish = |cx: &mut Apply<'_>| publish::publish_fully(cx, message, Quota::Client);
                publish::once(self, handle.session, message.inbound, publish)
            }
            Action::Session(handle, ref action) => self.session_action(handle.session, action),
            Action::Manage(ref manage) => amqp::manage(self, manage),
            Action::Delay(delay) => delayed::delay(self, delay),
            Action::PublishDelayed(delayed, message) => delayed::publish_delayed(self, delayed, message),
            Action::PublishWill { client_id, epoch, message } => {
                sessions::publish_will(self, client_id, epoch, message)
            }
            Action::Revoke { username, before, clear_retained } => {
                sessions::revoke(self, username, before, clear_retained);
                Ok(Reply::Done)
            }
            Action::ChangeUserid(userid, change) => userids::change_userid(self, userid, change),
            Action::ForgetPresence(userid) => {
                events::forget_presence(self, userid);
                Ok(Reply::Done)
            }
            Action::RenewEpochs => {
                gaps::renew_all(self);
                Ok(Reply::Done)
            }
            Action::ReportLag(report) => sessions::report_lag(self, report),
            Action::ChangeGroup(key, change) => sessions::change_group(self, key, change),
            Action::PurgeGroup(key) => sessions::purge_group(self, key),
            Action::Resolve(ticket, resolution) => Ok(amqp::resolve(self, ticket, resolution)),
            Action::SetPolicy(..) if self.data.is_restoring() => Err(Refusal::Restoring),
            Action::SetPolicy(name, policy) => amqp::change_policy(self, name, policy),
            Action::Import(step) => transfer::import(self, step),
            Action::Restore(backup, step) => transfer::restore(self, backup, step),
            Action::RestoreExtra(backup, number, extra) => transfer::restore_extra(self, backup, number, extra),
        }
    }

    fn session_action(&mut self, id: SessionId, action: &SessionAction<'_>) -> Outcome {
        match *action {
            SessionAction::Release(packet_id) => {
                return Ok(Reply::Existed(sessions::release_inbound(self, id, packet_id)));
            }
            SessionAction::Subscribe(Subscription { key, options }) if gaps::is_epoch(self, key) => {
                // An earlier version may have stored it as an ordinary subscription.
                let existed = sessions::unsubscribe(self, id, key);
                return Ok(Reply::Existed(gaps::subscribe(self, id, options.id) || existed));
            }
            SessionAction::Unsubscribe(key) if gaps::is_epoch(self, key) => {
                let existed = sessions::unsubscribe(self, id, key);
                return Ok(Reply::Existed(gaps::unsubscribe(self, id) || existed));
            }
            SessionAction::Subscribe(subscription) => return sessions::subscribe(self, id, subscription),
            SessionAction::Unsubscribe(key) => return Ok(Reply::Existed(sessions::unsubscribe(self, id, key))),
            SessionAction::Purge => return Ok(Reply::Discarded(sessions::purge(self, id))),
            SessionAction::Acknowledge(acks) => sessions::acknowledge(self, id, acks),
            SessionAction::Nack(ref declined) => sessions::decline(self, id, declined),
            SessionAction::Settle(ref settle) => amqp::settle(self, id, settle),
            SessionAction::Bind(position) => sessions::bind(self, id, position)?,
            SessionAction::Widen(window) => sessions::widen(self, id, window)?,
            SessionAction::ReportLoss(reason) => events::note_loss(self, id, reason),
            SessionAction::Suspend(is_suspended) => sessions::suspend(self, id, is_suspended),
            SessionAction::Leave(leave) => sessions::detach(self, id, leave),
            SessionAction::TrustPacketIds => sessions::trust_packet_ids(self, id),
            SessionAction::Disconnect => sessions::disconnect(self, id),
            SessionAction::End { publish_will } => sessions::end(self, id, EndReason::Deleted, publish_will),
        }
        Ok(Reply::Done)
    }

    fn expire(&mut self, limit: u32) {
        let due = self.index.timers.due(self.now).take(limit as usize);
        for timer in due.cloned().collect::<Vec<_>>() {
            if self.budget == 0 && self.data.rules.budgets_deadlines {
                break;
            }
            self.spend(if let Timer::Session(id) = timer { sessions::cost_of_deadline(self, id) } else { 1 });
            match &timer {
                Timer::Stream(filter) => streams::expire_stream(self, filter),
                Timer::Absence(userid) => events::check_absence(self, userid),
                Timer::Watch(key) => events::push_overdue(self, *key),
                Timer::Session(id) => sessions::check_deadlines(self, *id),
                Timer::Share(id) if self.data.queue(*id).is_some() => amqp::expire_queue(self, *id),
                Timer::Share(id) => sessions::expire_share(self, *id),
                Timer::InputQueues => sessions::review_input_queues(self),
                Timer::Retained(topic) => retained::clear_retained(self, topic),
                Timer::Will(client_id) => sessions::ask_for_will(self, client_id),
                Timer::Revocation(username) => drop(sessions::forget_revocation(self, username)),
            }
        }
    }
}
