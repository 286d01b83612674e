//! Named queues, exchanges and dead letters.

mod consumers;
mod creators;
mod dead_letters;
mod exchanges;
mod held_letters;
mod policies;
mod priorities;
mod queues;
mod referrals;
mod waiting_letters;
