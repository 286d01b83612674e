//! Named queues, exchanges, dead letters and policies.

mod bindings;
mod cluster_limits;
mod commands;
mod creators;
mod dead_letters;
mod exchange;
mod exchange_index;
mod held_letters;
mod legacy;
mod letters;
mod messages;
mod policies;
mod queue;
mod referral;
mod route;
mod trail;
mod turns;

pub(crate) use self::bindings::Bindings;
pub use self::cluster_limits::ObjectLimit;
pub(crate) use self::commands::{
    bind_queue, create_queue, declare_queue, leave_queues, manage, renew_queues_after_start,
};
pub(crate) use self::creators::{
    add_creation, check_routing_headers, forget_routing_headers, keep_routing_headers, set_creator, trust_own_queues,
};
pub(crate) use self::dead_letters::{drop_unreadable_letters, give_up, route_dead_letters, send_dead_letter};
pub use self::exchange::{ExchangeCommand, exchange_result};
pub(crate) use self::exchange::{Exchanges, add_binding, create_exchange};
pub(crate) use self::exchange_index::ExchangeIndex;
pub(crate) use self::held_letters::{drop_unreadable_held, holds_too_much, purge_held};
pub(crate) use self::legacy::{LegacyDeadLetters, publish_legacy_dead_letters, queues_without_exchanges};
pub use self::letters::SavedLetters;
pub(crate) use self::letters::{DeadLetter, DeadLetters, Outgoing};
pub(crate) use self::messages::{
    Entering, ExchangeRoute, begin_expiring_behind_front, dispatch_by_rank, enqueue_all, expire_queue, restore_traffic,
    routing_headers_to_keep, settle, trim_queue,
};
pub(crate) use self::policies::{Policies, change_policy, review_policies};
pub(crate) use self::queue::{Extension, NamedQueue, QueuePart, index_amqp};
pub use self::queue::{Flow, QueueCommand, QueueFlow, queue_result};
pub(crate) use self::referral::resolve;
pub use self::referral::{Creator, Referral, Resolution, Ticket};
pub(crate) use self::route::Reach;
pub(crate) use self::trail::{Marks, Order, Trail};
use crate::collections::{Owned, owner};

owner!(ByAmqp);
