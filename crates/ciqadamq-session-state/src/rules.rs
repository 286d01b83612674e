//! The rules that a cluster version puts in force. No other code of this crate tests a version number.
//!
//! Replicas of two releases apply the same log during an upgrade, so the result of an entry must never change under a
//! released version. To change it, add a rule for the next version, and move the old code to the `legacy` module of its owner.

mod features;
#[cfg(test)]
mod recording;
#[cfg(test)]
mod tests;

pub use self::features::Feature;

/// Declares [`Rules`] from a table of names and the versions in which each holds.
macro_rules! rules {
    ($($group:ident { $($(#[doc = $doc:literal])* $name:ident: $versions:expr,)* })*) => {
        /// The rules of one cluster version.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) struct Rules {
            version: u16,
            $($($(#[doc = $doc])* pub(crate) $name: bool,)*)*
        }

        impl Rules {
            pub(crate) fn of(version: u16) -> Self {
                Self { version, $($($name: ($versions).contains(&version),)*)* }
            }
        }

        /// The group and the name of each rule, and its field.
        #[cfg(test)]
        const TABLE: &[(&str, &str, fn(&mut Rules) -> &mut bool)] =
            &[$($((stringify!($group), stringify!($name), |rules| &mut rules.$name),)*)*];
    };
}

rules! {
    formats {
        /// The state keeps a digest of its entries, and the log time never goes back.
        has_history: 2..,
        /// A snapshot has the part that starts with the [`crate::Policy`].
        has_policy: 3..,
        /// A snapshot has the part that starts with the [`crate::DeliveryPolicy`].
        has_delivery_policy: 4..,
        /// A snapshot has the part that starts with the [`crate::AccountPolicy`].
        has_account_policy: 5..,
        /// A snapshot has the part that starts with the [`crate::BackendPolicy`].
        has_backend_policy: 6..,
        /// A snapshot has the part that starts with the declarations of groups.
        has_group_declarations: 7..,
        /// A snapshot has the waiting messages in a last part, which repeats no userid within a queue.
        has_compact_backlogs: 7..,
        /// A snapshot ends with the work queues, the idempotency keys and the gaps.
        has_work_queues: 8..,
        /// A snapshot has the part that starts with the work queues' judgements.
        has_judgements: 9..,
        /// A snapshot has the part that starts with the unfinished replays of Retained Messages.
        has_replays: 10..,
        /// An entry and a snapshot end with [`crate::Limits::store_memory`].
        has_memory_limit: 10..,
    }
    proposals {
        /// A login names its Receive Maximum.
        proposes_receive_max: 3..,
        /// A connection that is taken over says so, and its user stays online.
        proposes_successors: 3..,
        /// A login names its role.
        proposes_roles: 4..,
        /// A connection reports its idle time, its revocation, and the messages that its client has not taken.
        proposes_reports: 4..,
        /// A consumer's rejections differ from its acknowledgements.
        proposes_rejections: 4..,
        /// A login says when its token was issued.
        proposes_tokens: 7..,
    }
    entries {
        /// A filter with many persistent subscribers stores each message once.
        has_streams: 3..,
        /// The state keeps the length limit of the last entry, for queries.
        remembers_queue_length: 3..,
        /// Clean sessions get retained messages from each node's replica.
        relays_retained: 3..,
        /// Each further queue that holds a message counts against the store.
        charges_copies: 3..,
        /// A message whose recipients are all online may use a reserve.
        has_online_reserve: 3..,
        /// The sessions of a lost node go offline within the work budget.
        budgets_node_loss: 3..,
        /// Deadlines are handled within the work budget.
        budgets_deadlines: 3..,
        /// The state follows which users are online.
        tracks_presence: 3..,
        /// An offline event holds a copy of its message.
        copies_offline_messages: 3..=3,
        /// The state keeps the limits of the last entry, and ranks the queues by them.
        ranks_queues: 4..,
        /// Every source of messages obeys the store's limits, and a full store drops in the order of the ranking.
        has_one_admission: 4..,
        /// Backlogs share a budget, which the backend's queues are exempt from.
        budgets_backlogs: 4..,
        /// The queues take a message under the limits that admitted it.
        fixes_room_at_admission: 4..,
        /// A window holds at most a fair share of the store.
        limits_windows: 4..,
        /// A group with a fair share of the store cannot use the reserve for online recipients.
        limits_online_groups: 4..,
        /// A restore stops at the store's limits.
        limits_restore: 4..,
        /// A new subscription gets Retained Messages only if the store has room for the copies.
        limits_retained_replay: 4..,
        /// A user's retained and delayed messages stop growing as a backlog does.
        limits_owned_messages: 4..,
        /// The limit of Retained Messages applies to a delayed message too.
        limits_delayed_retained: 4..,
        /// A Retained Message counts as one of the copies.
        counts_retained_copy: 4..,
        /// A message under a fan-out prefix is marked, so that it is dropped before private ones.
        marks_fanout: 4..,
        /// A stalled client's queue is cut in the order of dropping, and not by age alone.
        truncates_by_class: 4..,
        /// The state applies the broker's message expiry, and only to sessions. Otherwise the publisher's node has applied it.
        applies_message_expiry: 4..,
        /// A delayed message belongs to its publisher.
        owns_delayed: 4..,
        /// A delayed message that is due waits for the end of a restore.
        holds_delayed_during_restore: 4..,
        /// The times of a user's presence events rise strictly.
        orders_presence_times: 4..,
        /// A presence event is published when the change that caused it is complete.
        defers_presence_events: 4..,
        /// Push events and receipts follow the devices' acknowledgements.
        follows_acknowledgements: 4..,
        /// A session's first lost message causes an event.
        reports_losses: 4..,
        /// Every message from AMQP takes the route of its exchange.
        routes_through_exchanges: 4..,
        /// Consumers have priorities.
        ranks_consumers: 4..,
        /// A client's passive declaration counts as a use of the queue.
        inspection_renews_queue: 4..,
        /// A declaration must agree on the exclusive flag, and an exclusive queue's durable flag is ignored.
        checks_exclusive_flag: 4..,
        /// The backend's queues drop nothing for lack of room. They refuse messages at their share of the store.
        keeps_backend_input: 5..,
        /// A user's messages in the backend's queues have a quota.
        limits_senders: 5..,
        /// The push events and receipts of an accepted message need no room, and are dropped with it.
        admits_events_with_messages: 5..,
        /// A backup has the push events that the failure of all nodes would cause.
        saves_push_events: 5..,
        /// A receipt holds the stub of a large message, and not its payload.
        keeps_stubs: 5..,
        /// A session reports a loss again after its connection has ended.
        renews_loss_reports: 5..,
        /// A group of one user's sessions is a device for push events and receipts.
        counts_groups_as_devices: 5..,
        /// Queues, exchanges and bindings have a creator, who pays for them unless it is trusted.
        records_creators: 5..,
        /// The routing headers of a message are kept once for all its copies.
        shares_routing_headers: 5..,
        /// Dead letters wait in the state for the work budget.
        budgets_dead_letters: 5..,
        /// A purge, and the expiry of a long group, are handled within the work budget.
        budgets_purges: 5..,
        /// Serving a stream's reader spends the budget by the number of its subscriptions.
        weighs_readers: 5..,
        /// Every discard causes a notice that names its queue and its cause.
        traces_discards: 5..,
        /// The time after which an unused queue ends starts again with the cluster.
        renews_queues_at_start: 5..,
        /// An unused queue ends only after it has given up its expired messages.
        expires_messages_before_queue: 5..,
        /// A message with a lifetime of 0 expires at once in a queue without consumers.
        expires_unconsumed_at_once: 5..,
        /// The driver checks a dead letter for the MQTT exchange against the rights of its queue's creator, and finds a
        /// missing address.
        refers_dead_letters: 5..,
        /// A named queue counts the messages that pass it.
        counts_traffic: 5..,
        /// A sender's quota counts in each queue by itself, and only in those that are served best.
        limits_senders_per_queue: 6..,
        /// A queue is abandoned after some time without a consumer, and then refuses no message that another takes.
        abandons_queues: 6..,
        /// Events that have outlived their messages are dropped at the backend's share, and in a full store.
        drops_outlived_events: 6..,
        /// A queue with `reject-publish` drops nothing for lack of room, whoever has declared it.
        keeps_rejecting_queues: 6..,
        /// A trusted declaration takes a queue over from an untrusted creator. A trusted login protects its own queues.
        adopts_queues: 6..,
        /// A dead letter that circles through the MQTT exchange reaches the subscribers only the first time.
        ends_dead_letter_loops: 6..,
        /// A queue keeps its declaration while a change of its policies shortens it.
        keeps_declaration_while_shortened: 6..,
        /// A purge also takes the held letters that are being tried again.
        purges_retried_letters: 6..,
        /// Dead letters wait for the end of a restore, and a backup has them ahead of the queues' messages.
        holds_letters_during_restore: 6..,
        /// An `at-least-once` letter waits if one of the backend's groups does not take it.
        holds_letters_for_groups: 6..,
        /// The messages that end with one of the backend's groups or sessions are reported, and such a group is remembered.
        traces_ended_groups: 7..,
        /// A full store ranks a queue by the fan-out message that it would drop, and not by an older private one.
        ranks_by_dropped_message: 7..,
        /// The payload of a list counts once in each of the backend's queues, however many copies that holds.
        counts_list_payloads_once: 7..,
        /// A full store with `DropOldest` takes outlived events first only at the backend's share.
        keeps_events_within_share: 7..,
        /// A full store drops only the waiting copies of a QoS 0 list.
        serves_online_members: 7..,
        /// The copies of a list keep their order in a queue with priorities, and in a restore.
        keeps_list_order: 7..,
        /// The expiry of a session's messages spends the budget by their number, and not by the queue's length.
        weighs_expired_messages: 7..,
        /// Held letters are tried less often while none of them passes.
        slows_letter_retries: 7..,
        /// A backup divides the messages of a group among several items.
        saves_groups_in_parts: 7..,
        /// A backup says which sessions are the backend's, and which named queues have had a worker.
        saves_workers: 7..,
        /// A message that expires in a session is traced under its source, if that has set its expiry.
        traces_expiry_by_source: 7..,

        /// A subscription to [`crate::EPOCH_TOPIC`] gets the session's value, and no message.
        tells_of_gaps: 8..,
        /// A work queue throttles broken members, widens its retries, resumes the lanes whose failing messages are gone, and
        /// counts no silence toward parking.
        judges_members: 9..,
        /// A member's time for a message runs only once it has finished the older messages of its other work queues.
        awaits_older_work: 9..,
        /// A window skips the Packet Identifiers of unfinished exchanges, instead of waiting for them.
        skips_held_ids: 9..,
        /// A restored delayed message has its sender.
        restores_delayed_senders: 9..,
        /// A long search for a subscription's Retained Messages is continued within the work budget.
        budgets_replays: 10..,
        /// The long backlog of a session that has ended is freed within the work budget.
        budgets_ended_backlogs: 10..,
        /// A session with very many overlapping filters keeps only its newest unread broadcasts when they leave the streams.
        limits_unstreaming: 10..,
        /// A restored session allows for the QoS 2 exchanges that its client has begun or ended after the backup.
        doubts_restored_exchanges: 10..,
        /// A member that relieves the working ones has only a part of `ack_wait_secs` for that message.
        shortens_relief: 10..,
        /// A full store drops nothing for a new message during a restore.
        spares_restored_messages: 10..,
        /// A revocation is recorded under a digest of its user name, so that the name does not outlast an erasure.
        hides_revoked_names: 10..,
        /// A named queue without dead-lettering also removes the expired messages behind its first one.
        expires_behind_front: 10..,
        /// A trusted session, or an undeclared group with a trusted member, becomes one of the backend's queues with its
        /// first message from a user.
        has_input_queues: 10..,
        /// A declared group has no member at QoS 0.
        refuses_members_at_qos_0: 10..,
        /// A banned userid gets no push event.
        withholds_banned_pushes: 10..,
    }
}

impl Rules {
    /// For the header of a snapshot, and for the driver.
    pub(crate) fn version(self) -> u16 {
        self.version
    }

    /// The rules after an entry of this version. `None` if they stay as they are.
    pub(crate) fn raised_to(self, version: u16) -> Option<Self> {
        (version > self.version).then(|| Self::of(version))
    }
}

/// The rules before the first entry.
impl Default for Rules {
    fn default() -> Self {
        Self::of(crate::FORMAT_VERSION)
    }
}
