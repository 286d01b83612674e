//! Decodes every released form into the model, and names the first cluster version that has it.
//!
//! The forms of version 1 are always inlined. Otherwise each level copies the whole model for every message.
#![deny(clippy::wildcard_enum_match_arm)]

use ciqadamq_core::AllowedEvents;

use super::SettingsPart;
use crate::model::{Action, Connect, Manage, Publish, SessionAction, Settle, Step, Target, Way};
use crate::sessions::Role;
use crate::{
    Attach, Change, Client, Command, FromAmqp, GroupChange, Handle, Identities, KeyedMessage, Leave, Management,
    Message, Operation, Publication, QueueFlow, Record, Request, RoutedMessage, Token, TopologyChange,
};

impl Change {
    /// The sequence number, if a node has proposed this change.
    pub fn sequence(&self) -> Option<u64> {
        let (Self::Record(Record::Proposal { sequence, .. }, _) | Self::Operation { sequence, .. }) = self else {
            return None;
        };
        Some(*sequence)
    }

    #[inline(always)]
    pub(crate) fn decode(&self) -> (u16, Step<'_>) {
        match self {
            Self::Record(record, identities) => (1, record.decode(*identities)),
            Self::DropUnreadable(payloads) => (2, Step::DropUnreadable(payloads)),
            &Self::Operation { process, sequence, identities, ref operation } => {
                let (version, action) = operation.decode();
                (version, Step::Proposal { process, sequence, identities, action })
            }
            Self::Configure(part) => (3, Step::Configure(SettingsPart::Version3(part))),
            Self::ConfigureDelivery(part) => (4, Step::Configure(SettingsPart::Version4(*part))),
            Self::ConfigureAccounts(part) => (5, Step::Configure(SettingsPart::Version5(*part))),
            Self::ConfigureBackend(part) => (6, Step::Configure(SettingsPart::Version6(*part))),
            Self::ConfigureKeys(keys) => (8, Step::Configure(SettingsPart::Version8(*keys))),
        }
    }
}

impl Record {
    #[inline(always)]
    pub(crate) fn decode(&self, identities: Identities) -> Step<'_> {
        match *self {
            Self::Join { process, replaces } => Step::Join { process, replaces },
            Self::Proposal { process, sequence, ref command } => {
                Step::Proposal { process, sequence, identities, action: command.decode() }
            }
            Self::NodeDown(process) => Step::NodeDown(process),
            Self::Expire(limit) => Step::Expire(limit),
        }
    }
}

impl Command {
    #[inline(always)]
    fn decode(&self) -> Action<'_> {
        match self {
            Self::Rejoin => Action::Rejoin,
            Self::Beat => Action::Beat,
            Self::Attach(attach) => Action::Connect(login(attach)),
            Self::Session(handle, request) => request.decode(*handle),
            Self::Publish(message) => Action::Publish(None, plain(message)),
            Self::PublishWill { client_id, epoch, message } => {
                Action::PublishWill { client_id, epoch: *epoch, message: message.as_deref() }
            }
            &Self::Revoke { ref username, before, clear_retained } => {
                Action::Revoke { username, before, clear_retained }
            }
            Self::Import(step) => Action::Import(step),
            Self::Restore(restore) => Action::Restore(restore.0, &restore.1),
        }
    }
}

impl Request {
    #[inline(always)]
    fn decode(&self, handle: Handle) -> Action<'_> {
        let action = match self {
            Self::Publish(message, inbound) => {
                return Action::Publish(Some(handle), Publish { inbound: *inbound, ..plain(message) });
            }
            Self::Release(packet_id) => SessionAction::Release(*packet_id),
            Self::Subscribe(subscription) => SessionAction::Subscribe(subscription),
            Self::Unsubscribe(key) => SessionAction::Unsubscribe(key),
            Self::End { publish_will } => SessionAction::End { publish_will: *publish_will },
            Self::Acknowledge(acks) => SessionAction::Acknowledge(acks),
            Self::Bind(position) => SessionAction::Bind(*position),
            Self::Widen(window) => SessionAction::Widen(*window),
            Self::Detach(detach, unsent) => SessionAction::Leave(Leave::new(*detach, *unsent)),
        };
        Action::Session(handle, action)
    }
}

impl Operation {
    /// The first cluster version that has this operation.
    pub fn version(&self) -> u16 {
        self.decode().0
    }

    fn decode(&self) -> (u16, Action<'_>) {
        match self {
            Self::Attach(attach, max) => (3, Action::Connect(Connect { receive_max: Some(*max), ..login(attach) })),
            Self::Connect(attach, client) => (4, Action::Connect(login_of(attach, client, None))),
            Self::ConnectWithToken(attach, client, token) => {
                (7, Action::Connect(login_of(attach, client, Some(*token))))
            }

            Self::PublishKeyed(handle, message) => (3, Action::Publish(Some(*handle), keyed(message))),
            Self::PublishRouted(handle, message) => (4, Action::Publish(Some(*handle), routed(message, 0))),
            Self::PublishWithPriority(handle, message, priority) => {
                (5, Action::Publish(Some(*handle), routed(message, *priority)))
            }
            Self::Publish(handle, publication) => (6, Action::Publish(*handle, published(publication))),
            Self::PublishOnce(handle, details) => {
                let (publication, idempotency, skips_sessions) = &**details;
                let publish = Publish {
                    idempotency: Some(idempotency),
                    reaches_sessions: !skips_sessions,
                    ..published(publication)
                };
                (8, Action::Publish(*handle, publish))
            }
            Self::PublishWithEvents(handle, details) => {
                let (publication, idempotency, skips_sessions, events) = &**details;
                let publish = Publish {
                    idempotency: idempotency.as_ref(),
                    reaches_sessions: !skips_sessions,
                    events: *events,
                    ..published(publication)
                };
                (9, Action::Publish(*handle, publish))
            }
            Self::PublishWithCleanSubscribers(handle, details) => {
                let (ref publication, events, is_relayed, reaches_clean_backend) = **details;
                let publish = Publish { events, is_relayed, reaches_clean_backend, ..published(publication) };
                (10, Action::Publish(*handle, publish))
            }

            Self::Yield(handle, detach, unsent) => {
                let leave = Leave { has_successor: true, ..Leave::new(*detach, *unsent) };
                (3, Action::Session(*handle, SessionAction::Leave(leave)))
            }
            Self::Leave(handle, leave) => (4, Action::Session(*handle, SessionAction::Leave(*leave))),
            Self::LeaveExcused(handle, leave) => {
                (8, Action::Session(*handle, SessionAction::Leave(Leave { is_excused: true, ..*leave })))
            }

            Self::Flow(handle, basic) => {
                (3, Action::Session(*handle, SessionAction::Settle(Settle { basic, given_up: &[], ranks: None })))
            }
            Self::QueueFlow(handle, flow) => {
                let QueueFlow { basic, given_up, ranks } = &**flow;
                (4, Action::Session(*handle, SessionAction::Settle(Settle { basic, given_up, ranks: Some(ranks) })))
            }

            Self::Queue(command) => (command.request.version(), Action::Manage(anonymous(Target::Queue(command)))),
            Self::Exchange(command) => (4, Action::Manage(anonymous(Target::Exchange(command)))),
            Self::QueueFor(command, user) => {
                (5, Action::Manage(Manage { username: Some(user), ..anonymous(Target::Queue(command)) }))
            }
            Self::Manage(management) => (6, Action::Manage(managed(management))),

            Self::Purge(handle) => (3, Action::Session(*handle, SessionAction::Purge)),
            Self::Delay(delay) => (3, Action::Delay(delay)),
            Self::PublishDelayed(delayed, message) => (3, Action::PublishDelayed(*delayed, message.as_deref())),
            Self::Restore(restore) => (restore.2.version(), Action::RestoreExtra(restore.0, restore.1, &restore.2)),
            Self::Decline(handle, declined) => {
                let nacks = declined.iter().map(|&(position, decline)| (position, decline.into())).collect();
                (4, Action::Session(*handle, SessionAction::Nack(nacks)))
            }
            Self::Nack(handle, declined) => (8, Action::Session(*handle, SessionAction::Nack(declined.into()))),
            Self::ReportLoss(handle, reason) => (4, Action::Session(*handle, SessionAction::ReportLoss(*reason))),
            Self::Suspend(handle, suspends) => (4, Action::Session(*handle, SessionAction::Suspend(*suspends))),
            Self::ForgetPresence(userid) => (4, Action::ForgetPresence(userid)),
            Self::PurgeGroup(key) => (4, Action::PurgeGroup(key)),
            Self::Resolve(ticket, resolution) => (5, Action::Resolve(*ticket, resolution)),
            Self::SetPolicy(name, policy) => (5, Action::SetPolicy(name, policy.as_deref())),
            Self::ChangeGroup(key, change) => {
                let version = match **change {
                    GroupChange::Declare(_) | GroupChange::Delete => 7,
                    GroupChange::DeclareWork(..) | GroupChange::HandleFailed(..) | GroupChange::Adopt(_) => 8,
                    GroupChange::ResumeLanes(_) | GroupChange::EmptyLane(..) => 9,
                };
                (version, Action::ChangeGroup(key, change))
            }
            Self::ChangeUserid(userid, change) => (7, Action::ChangeUserid(userid, change)),
            Self::RenewEpochs => (9, Action::RenewEpochs),
            Self::TrustPacketIds(handle) => (10, Action::Session(*handle, SessionAction::TrustPacketIds)),
            Self::Disconnect(handle) => (10, Action::Session(*handle, SessionAction::Disconnect)),
            Self::ReportLag(report) => (10, Action::ReportLag(*report)),
        }
    }
}

fn login(attach: &Attach) -> Connect<'_> {
    Connect { attach, receive_max: None, role: Role::Unknown, token: None }
}

/// Only encoded fields may count, here and in [`published`], because a leader applies its entry without decoding it.
fn login_of<'a>(attach: &'a Attach, client: &Client, token: Option<Token>) -> Connect<'a> {
    let role = if client.is_superuser { Role::Superuser } else { Role::User };
    Connect { attach, receive_max: Some(client.receive_max), role, token }
}

#[inline]
fn plain(message: &Message) -> Publish<'_> {
    Publish {
        message,
        inbound: None,
        users: &[],
        has_direct_recipients: true,
        reaches_sessions: true,
        way: Way::Topic,
        expiry_millis: None,
        idempotency: None,
        events: AllowedEvents::ALL,
        is_relayed: false,
        reaches_clean_backend: false,
    }
}

fn keyed(keyed: &KeyedMessage) -> Publish<'_> {
    let KeyedMessage { ref message, reaches_sessions, ref key, is_direct, expiry_millis } = *keyed;
    Publish { reaches_sessions, way: Way::Key { key, is_direct }, expiry_millis, ..plain(message) }
}

fn routed(routed: &RoutedMessage, priority: u8) -> Publish<'_> {
    let RoutedMessage { ref message, reaches_sessions, ref routing, expiry_millis } = *routed;
    Publish { reaches_sessions, way: Way::Exchange { routing, priority }, expiry_millis, ..plain(message) }
}

fn published(publication: &Publication) -> Publish<'_> {
    let Publication { ref message, inbound, ref users, has_direct_recipients, .. } = *publication;
    let publish = Publish { inbound, users, has_direct_recipients, ..plain(message) };
    let Some(FromAmqp { ref routing, expiry_millis, priority }) = publication.from_amqp else { return publish };
    Publish { way: Way::Exchange { routing, priority }, expiry_millis, ..publish }
}

fn anonymous(target: Target<'_>) -> Manage<'_> {
    Manage { target, username: None, author: None, retired_creator: None }
}

fn managed(Management { change, author, retired_creator }: &Management) -> Manage<'_> {
    let target = match change {
        TopologyChange::Queue(command) => Target::Queue(command),
        TopologyChange::Exchange(command) => Target::Exchange(command),
    };
    let username = author.as_ref().map(|author| &*author.username);
    Manage { target, username, author: author.as_ref(), retired_creator: retired_creator.as_deref() }
}
