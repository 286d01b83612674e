//! Named queues, exchanges, dead letters and policies.

mod bindings;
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
mod resolution;
mod review;
mod route;
mod topology;
mod trail;
mod turns;

pub(crate) use self::bindings::Bindings;
pub(crate) use self::exchange::Exchanges;
pub use self::exchange::{ExchangeCommand, RoutedMessage, exchange_result};
pub(crate) use self::exchange_index::ExchangeIndex;
pub(crate) use self::legacy::LegacyDeadLetters;
pub use self::letters::SavedLetters;
pub(crate) use self::letters::{DeadLetter, DeadLetters, Outgoing};
pub(crate) use self::messages::{Entering, ExchangeRoute};
pub(crate) use self::policies::Policies;
pub(crate) use self::queue::{Extension, NamedQueue};
pub use self::queue::{Flow, KeyedMessage, QueueCommand, QueueFlow, queue_result};
pub use self::referral::{Creator, Referral, Resolution, Ticket};
pub(crate) use self::trail::{Marks, Order, Trail};
