//! Decides what a discard means to the operator.

use ciqadamq_session_state::{Discard, DiscardCause, Feature, HolderKind, Limits, Overflow, Session, State};

use crate::base::limits::holder::Holder;
use crate::base::limits::is_limited_by_store;

pub(super) enum Significance {
    /// A client or an operator has asked for it.
    Routine,
    /// A limit has done its job. That is worth a warning in the log, but nobody has to act.
    Expected,
    /// A device has lost messages below its own limit, because the store is crowded.
    Crowding,
    /// A user's group or queue has lost messages. It may belong to a backend that should be trusted.
    UserLoss,
    /// The backend has lost messages of this group, queue or session.
    BackendLoss(Holder),
}

pub(super) fn significance_of(state: &State, limits: &Limits, discard: &Discard) -> Significance {
    use DiscardCause::*;
    match discard.cause {
        Ended | Purged | Rejected | DeclaredLength | DeclaredAge => Significance::Routine,
        LengthLimit | MessageDropped => Significance::Expected,
        // A queue with a dead-letter exchange discards nothing at this limit.
        DeliveryLimit => backend_holder(state, discard).map_or(Significance::Expected, Significance::BackendLoss),
        GroupEnded => Significance::BackendLoss(Holder::new(discard.holder, &discard.name)),
        Expired => {
            let holder = backend_holder(state, discard).filter(|_| !is_expiry_wanted(state, discard));
            holder.map_or(Significance::Routine, Significance::BackendLoss)
        }
        _ => backend_holder(state, discard).map_or_else(|| of_user(state, limits, discard), Significance::BackendLoss),
    }
}

fn of_user(state: &State, limits: &Limits, discard: &Discard) -> Significance {
    let is_crowding = discard.cause == DiscardCause::QueueFull
        && is_limited_by_store(state, limits, &Holder::new(discard.holder, &discard.name));
    let is_for_room = is_crowding || discard.cause == DiscardCause::StoreFull;
    match discard.holder {
        _ if is_for_room && state.settings().overflow == Overflow::DropOldest => Significance::Expected,
        HolderKind::Group | HolderKind::Queue => Significance::UserLoss,
        _ if is_crowding => Significance::Crowding,
        _ => Significance::Expected,
    }
}

/// `None` unless the messages were the backend's.
fn backend_holder(state: &State, discard: &Discard) -> Option<Holder> {
    if discard.holder == HolderKind::Session {
        return state.session(&discard.name).filter(|session| session.is_trusted()).map(Holder::of_consumer);
    }
    let holder = Holder::new(discard.holder, &discard.name);
    // A bridge's closed group ends with its last message.
    holder.queue(state).map_or_else(|| holder.is_group_of_bridge(), |queue| queue.is_backend).then_some(holder)
}

/// `mqtt.message_expiry_secs` does not apply in a named queue or a durable group. A message expires there only if its
/// sender or the declaration says so.
fn is_expiry_wanted(state: &State, discard: &Discard) -> bool {
    match discard.holder {
        HolderKind::Session if Feature::ExpiryBySource.is_in(state.version()) => false,
        HolderKind::Session => state.session(&discard.name).is_some_and(is_amqp_consumer),
        HolderKind::Group => Holder::new(discard.holder, &discard.name).is_durable_group(state),
        _ => true,
    }
}

/// Before cluster version 7, a named queue's message that expires on its way to a consumer counts as the session's.
fn is_amqp_consumer(session: &Session) -> bool {
    !session.is_persistent && session.subscriptions.is_empty()
}
