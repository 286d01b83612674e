//! Sessions, groups, Wills and the nodes that they are connected to.

mod adoption;
mod attach;
mod crowding;
mod declared;
mod delivery;
mod discards;
mod ended;
mod group_limits;
mod groups;
mod index;
mod input_queues;
mod lags;
mod lifecycle;
mod marks;
mod named;
mod nodes;
mod queries;
mod queue_ref;
mod replay;
mod service;
mod session;
mod share;
mod subscribe;
mod subscriptions;
mod wills;
mod work;

pub(crate) use self::adoption::{adopt, insert_all, restore_cursor, restore_role};
pub(crate) use self::attach::{attach, current, holder, is_revoked};
pub use self::crowding::new_sessions_max;
pub(crate) use self::crowding::refuses_all_subscriptions;
pub(crate) use self::declared::{change_group, remove_members_at_qos_0, restore_declared};
pub(crate) use self::delivery::{
    acknowledge, begin_skipping_ids, bind, decline, enqueue, reading_work, refill, take_from_window, take_unread, widen,
};
pub(crate) use self::discards::{
    Victim, discard_shared, drop_events, drop_oldest, drop_unreadable_of_sessions, drop_unreadable_shared,
    evict_from_session, evict_from_share, may_hold, purge, purge_share, set_event_cursor, trace_expired_shared,
    trace_missed, trace_session, trace_shared,
};
pub(crate) use self::group_limits::copy_for_group;
pub(crate) use self::groups::{
    append_shared, assign, dispatch, enqueue_shared, give_back, may_consume, purge_group, with_affinity,
    with_affinity_to,
};
pub(crate) use self::index::{index_sessions, recount_sessions};
pub(crate) use self::input_queues::{
    InputQueues, enqueue_input, protect_recipients, restore_input_group, restore_input_sessions, review_input_queues,
};
pub(crate) use self::lags::{Lag, report_lag};
pub(crate) use self::lifecycle::{
    check_deadlines, cost_of, cost_of_deadline, detach, disconnect, end, forget_revocation, revoke, suspend,
};
pub(crate) use self::marks::{add_inbound, release_inbound, set_cursor, set_has_lost, trust_packet_ids};
pub(crate) use self::named::{
    add_named, offer_first, pop_shared, remove_named, renew_queue, restore_queued, set_consuming, take_expired,
};
pub(crate) use self::nodes::{Departure, Member, continue_departures, join, node_down, rejoin, take_sequence};
pub(crate) use self::queue_ref::QueueRef;
pub(crate) use self::replay::{Replays, continue_replays};
pub use self::service::Service;
pub(crate) use self::service::{note_poll, note_start, service_of};
pub use self::session::Session;
pub(crate) use self::session::{Role, Standing};
pub use self::share::GroupSummary;
pub(crate) use self::share::Share;
pub(crate) use self::subscribe::{expire_share, subscribe, unsubscribe};
pub use self::subscriptions::Subscriptions;
pub use self::wills::DueWill;
pub(crate) use self::wills::{ask_for_will, clear_will, clear_wills_of, publish_will, store_will};
pub use self::work::{Adoption, FailingMember, LaneStatus, Origin, WorkLanes, lane_of_sender};
pub(crate) use self::work::{begin_judging, continue_work_queues, restore_work, with_lane};
use crate::collections::{Owned, owner};

owner!(BySessions);
