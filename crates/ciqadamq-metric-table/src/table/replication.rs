//! The metrics of the session store, the users and the cluster.

metrics! {
    section STORE_SECTION;

    /// 1 if the disk accepts messages.
    SESSION_STORE_WRITABLE: IntGauge = "ciqadamq_session_store_writable";
    /// Messages refused for lack of space, or at a limit of the store or a queue. A user's limits count only in
    /// `ciqadamq_session_store_limit_reached_total`.
    SESSION_STORE_REFUSED_TOTAL: IntCounter = "ciqadamq_session_store_refused_total";
    /// The store's limits in force. `unit` is `messages`, `bytes` or `memory_bytes`. 0 means no limit.
    SESSION_STORE_LIMIT: GaugeVec = "ciqadamq_session_store_limit" by "unit";
    /// The amount that counts against each of those limits.
    SESSION_STORE_USED: GaugeVec = "ciqadamq_session_store_used" by "unit";
    /// The used part of the limit that the store comes closest to.
    SESSION_STORE_USAGE_RATIO: Gauge = "ciqadamq_session_store_usage_ratio";
    /// The age of the oldest queued message. In a full store with `"drop_oldest"`, a device that stays away for longer loses
    /// messages.
    SESSION_STORE_OLDEST_SECONDS: IntGauge = "ciqadamq_session_store_oldest_seconds";
    /// 1 with `mqtt.store_overflow = "drop_oldest"`, where a full store is normal.
    SESSION_STORE_DROPS_OLDEST: IntGauge = "ciqadamq_session_store_drops_oldest";
    /// The part of the store's limits that the largest queue uses.
    SESSION_STORE_LARGEST_QUEUE_RATIO: Gauge = "ciqadamq_session_store_largest_queue_ratio";
    /// The part of the store's limits that the backend's queues use together. They may refuse messages from 0.5 on.
    SESSION_STORE_BACKEND_RATIO: Gauge = "ciqadamq_session_store_backend_ratio";
    /// Messages that queues have discarded. `holder` is `session`, `group`, `queue`, `stream` or `user`. The log line
    /// `messages discarded` names the queue.
    SESSION_STORE_DISCARDED_TOTAL: IntCounterVec = "ciqadamq_session_store_discarded_total" by "holder", "reason";
    /// Messages, subscriptions and declarations that the store, a queue or a user's account has refused. The log line
    /// `limit reached` names the queue, the limit and its key.
    SESSION_STORE_LIMIT_REACHED_TOTAL: IntCounterVec =
        "ciqadamq_session_store_limit_reached_total" by "holder", "reason";
    /// Messages that the full store has dropped under `mqtt.store_overflow = "drop_oldest"`. Each node reports the
    /// whole cluster's count, which survives a restart.
    SESSION_STORE_EVICTED_TOTAL: IntCounter = "ciqadamq_session_store_evicted_total";
    /// Delayed messages in the whole cluster. A full store cannot drop them.
    SESSION_STORE_DELAYED: IntGauge = "ciqadamq_session_store_delayed";
    /// Size of queued and retained messages, without the 48 bytes that each further queue counts against the limit.
    SESSION_STORE_BYTES: IntGauge = "ciqadamq_session_store_bytes";
    /// Size of the session store on disk; normally up to a few times that of its messages, plus 64 MiB of log.
    SESSION_STORE_DISK_BYTES: IntGauge = "ciqadamq_session_store_disk_bytes";
    /// Queued messages in the whole cluster, each counted once.
    SESSION_STORE_MESSAGES: IntGauge = "ciqadamq_session_store_messages";
    /// Length of the stored queues of this node's sessions.
    SESSION_STORE_OWED: IntGauge = "ciqadamq_session_store_owed";
    /// Persistent sessions that were last connected to this node. One live node also counts those of down nodes.
    SESSION_STORE_SESSIONS: IntGauge = "ciqadamq_session_store_sessions";
    /// Retained messages.
    SESSION_STORE_RETAINED: IntGauge = "ciqadamq_session_store_retained";
    /// Log entries applied.
    SESSION_STORE_COMMITS_TOTAL: IntCounter = "ciqadamq_session_store_commits_total";
    /// Messages that this node has committed. On a single node, the ratio to the commits shows how many share an fsync.
    SESSION_STORE_STORED_TOTAL: IntCounter = "ciqadamq_session_store_stored_total";
    /// Stored messages that expired in a queue.
    SESSION_STORE_EXPIRED_TOTAL: IntCounter = "ciqadamq_session_store_expired_total";
    /// Snapshots: one per `mqtt.checkpoint_bytes` of log, when an idle node can free space, and for
    /// `mqtt.erase_within_secs`.
    SESSION_STORE_CHECKPOINTS_TOTAL: IntCounter = "ciqadamq_session_store_checkpoints_total";
    /// Size of the log on disk, with its checkpoint.
    RAFT_LOG_BYTES: IntGauge = "ciqadamq_{group}_raft_log_bytes";
    /// Bytes of entries, snapshots and other calls that the session log has received from other nodes.
    SESSIONS_RECEIVED_BYTES_TOTAL: IntCounter = "ciqadamq_sessions_received_bytes_total";
    /// The cluster version in force.
    SESSIONS_CLUSTER_VERSION: PullingGauge = "ciqadamq_sessions_cluster_version";
    /// 1 while this node may acknowledge messages.
    SESSIONS_LEASE_HELD: PullingGauge = "ciqadamq_sessions_lease_held";
    /// Time that this node currently takes to write or apply an entry.
    SESSIONS_APPEND_DELAY_SECONDS: PullingGauge = "ciqadamq_sessions_append_delay_seconds";
    /// Times that this node gave up the leadership: `stopping`, `not_serving`, `store`, `slow_disk`, `stalled`,
    /// `links`.
    SESSIONS_STEP_DOWNS_TOTAL: IntCounterVec = "ciqadamq_sessions_step_downs_total" by "reason";
    /// 1 while this node may have forgotten entries and has not caught up.
    SESSIONS_VOTE_WITHHELD: PullingGauge = "ciqadamq_sessions_vote_withheld";
    /// Times that this node replaced sessions that differed from the majority's.
    SESSIONS_DIVERGENCES_TOTAL: IntCounter = "ciqadamq_sessions_divergences_total";
    /// Requests refused because their session number names another client here.
    SESSIONS_IDENTITY_MISMATCHES_TOTAL: IntCounter = "ciqadamq_sessions_identity_mismatches_total";
    /// Times that damage was found in the store.
    SESSIONS_STORE_DAMAGE_TOTAL: IntCounter = "ciqadamq_sessions_store_damage_total";
    /// Messages that this node found damaged, or that a snapshot lacked.
    SESSIONS_DAMAGED_MESSAGES_TOTAL: IntCounter = "ciqadamq_sessions_damaged_messages_total";
    /// Damaged messages that this node replaced by another node's copy.
    SESSIONS_REPAIRED_MESSAGES_TOTAL: IntCounter = "ciqadamq_sessions_repaired_messages_total";
    /// Messages dropped because all their copies were damaged.
    SESSIONS_UNREADABLE_MESSAGES_TOTAL: IntCounter = "ciqadamq_sessions_unreadable_messages_total";
    /// This node's wall clock minus the log time.
    CLOCK_SKEW_SECONDS: PullingGauge = "ciqadamq_clock_skew_seconds";
    /// Retained messages of users other than superusers.
    RETAIN_OWNED: IntGauge = "ciqadamq_retain_owned";
    /// Retained messages cleared because their user was deleted.
    RETAIN_CLEARED_TOTAL: IntCounter = "ciqadamq_retain_cleared_total";
}

metrics! {
    section USERS_SECTION;

    /// 1 if the user store accepts changes.
    USERS_WRITABLE: IntGauge = "ciqadamq_users_writable";
    /// Users in the directory; equal on all nodes.
    USERS: IntGauge = "ciqadamq_users";
    /// Revision of the last applied user change.
    USERS_REVISION: IntGauge = "ciqadamq_users_revision";
    /// Size of the user store on disk.
    USERS_BYTES: IntGauge = "ciqadamq_users_bytes";
    /// Changes: `applied`, `rejected` (the user exists, or does not), `failed`, `busy`.
    USERS_CHANGES_TOTAL: IntCounterVec = "ciqadamq_users_changes_total" by "result";
    /// Times that this node discarded its users for the cluster's.
    USERS_DIVERGENCES_TOTAL: IntCounter = "ciqadamq_users_divergences_total";
    /// Members that have other users at the same log entry.
    USERS_DIFFERING_PEERS: IntGauge = "ciqadamq_users_differing_peers";
    /// 1 while this node may have forgotten entries and does not vote.
    USERS_ABSTAINS: IntGauge = "ciqadamq_users_abstains";
    /// Times that this leader restored entries which a member had forgotten.
    USERS_REWOUND_FOLLOWERS_TOTAL: IntCounter = "ciqadamq_users_rewound_followers_total";
    /// Times that this node gave up the leadership: `stopping`, `slow_disk`, `full_disk`, `no_quorum`,
    /// `partial_partition`.
    USERS_RESIGNATIONS_TOTAL: IntCounterVec = "ciqadamq_users_resignations_total" by "cause";
    /// Duration of the latest write, including one that still runs.
    USERS_DISK_DELAY_SECONDS: Gauge = "ciqadamq_users_disk_delay_seconds";
}

metrics! {
    section RAFT_SECTION;

    /// 1 for this node's role: `leader`, `follower`, `candidate`, `learner`, `out`.
    RAFT_ROLE: IntGaugeVec = "ciqadamq_{group}_raft_role" by "role";
    /// The raft term.
    RAFT_TERM: IntGauge = "ciqadamq_{group}_raft_term";
    /// The last entry in this node's log.
    RAFT_LAST_LOG_INDEX: IntGauge = "ciqadamq_{group}_raft_last_log_index";
    /// The last applied entry.
    RAFT_APPLIED_INDEX: IntGauge = "ciqadamq_{group}_raft_applied_index";
    /// Members, including this node.
    RAFT_MEMBERS: IntGauge = "ciqadamq_{group}_raft_members";
    /// 1 if the member responded to the last call.
    RAFT_PEER_REACHABLE: IntGaugeVec = "ciqadamq_{group}_raft_peer_reachable" by "peer";
    /// Entries that the member is behind; on the leader only.
    RAFT_PEER_LAG: IntGaugeVec = "ciqadamq_{group}_raft_peer_lag" by "peer";
}

metrics! {
    section CLUSTER_SECTION;

    /// 1 if a majority follows one routing leader. If `rmqtt-cluster-raft` is off on a node, a majority need only
    /// respond.
    CLUSTER_ROUTES_WORKS: IntGauge = "ciqadamq_cluster_routes_works";
    /// 1 if this node serves from direct announcements because the routing raft does not work.
    CLUSTER_ROUTES_DEGRADED: IntGauge = "ciqadamq_cluster_routes_degraded";
    /// The routing leader's node id, or 0.
    CLUSTER_ROUTES_LEADER: IntGauge = "ciqadamq_cluster_routes_leader";
    /// 1 if that node responds and is a member.
    CLUSTER_NODE_UP: IntGaugeVec = "ciqadamq_cluster_node_up" by "node";
    /// 0 if that node is up but accepts no messages from this one.
    CLUSTER_NODE_REACHED: IntGaugeVec = "ciqadamq_cluster_node_reached" by "node";
    /// Messages that bypass the log, queued for other nodes.
    CLUSTER_FORWARDED_TOTAL: IntCounter = "ciqadamq_cluster_forwarded_total";
    /// Messages that bypass the log, dropped because their node is down, has restarted or is stalled.
    CLUSTER_FORWARD_DROPPED_TOTAL: IntCounter = "ciqadamq_cluster_forward_dropped_total";
    /// Local filters missing from the routing table. The nodes exchange them directly meanwhile.
    CLUSTER_UNROUTED: IntGauge = "ciqadamq_cluster_unrouted";
    /// Routes removed after their node went down, restarted or left.
    CLUSTER_DEAD_ROUTES_REMOVED_TOTAL: IntCounter = "ciqadamq_cluster_dead_routes_removed_total";
}
