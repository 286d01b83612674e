//! The metrics of connections, logins and messages.

metrics! {
    section CONNECTIONS_SECTION;

    /// Connected clients on this node.
    CONNECTIONS: IntGauge = "ciqadamq_connections";
    /// Connections between CONNECT and CONNACK; normally below 100.
    HANDSHAKES: IntGauge = "ciqadamq_handshakes";
    /// Online and offline sessions on this node.
    SESSIONS: IntGauge = "ciqadamq_sessions";
    /// Subscriptions of the sessions on this node.
    SUBSCRIPTIONS: IntGauge = "ciqadamq_subscriptions";
    /// Malformed or forbidden packets, including invalid CONNECTs and control characters.
    PROTOCOL_VIOLATIONS_TOTAL: IntCounter = "ciqadamq_protocol_violations_total";
    /// Open connections, including those before CONNECT.
    GATE_CONNECTIONS: IntGaugeVec = "ciqadamq_gate_connections" by "listener";
    /// TLS handshakes that wait for CPU time; normally 0.
    GATE_TLS_WAITING: IntGaugeVec = "ciqadamq_gate_tls_waiting" by "listener";
    /// Accepted sockets.
    GATE_ACCEPTED_TOTAL: IntCounterVec = "ciqadamq_gate_accepted_total" by "listener";
    /// Connections closed at a limit before CONNECT: `max_pending`, `max_pending_per_ip`, `max_pending_bytes`,
    /// `open_files`, `memory`.
    GATE_REFUSED_TOTAL: IntCounterVec = "ciqadamq_gate_refused_total" by "listener", "reason";
    /// Connections that failed before CONNECT: `timeout`, `closed`, `proxy_header`, `tls`, `not_upgrade`,
    /// `subprotocol`, `websocket`, `not_connect`, `shutdown`. Some are normal on a public address.
    GATE_HANDSHAKE_FAILURES_TOTAL: IntCounterVec = "ciqadamq_gate_handshake_failures_total" by "listener", "reason";
    /// Plain TCP connections closed without a session: `timeout`, `unauthenticated`, `unauthenticated_per_address`. The
    /// gate's counters of refusals and failures omit these.
    AUTH_SILENT_CLOSED_TOTAL: IntCounterVec = "ciqadamq_auth_silent_closed_total" by "reason";
}

metrics! {
    section LOGINS_SECTION;

    /// Logins: `ok`, `missing_credentials`, `unknown_user`, `wrong_password`, `external_refused`, `invalid_userid`,
    /// `braked` (throttled), `busy` (hashing is overloaded, or an authentication service gives no verdict), `gone`,
    /// `directory_unavailable`, `disabled`, `no_vhost_access`, `foreign_client_id`, `invalid_client_id`,
    /// `too_many_properties`, `will_not_allowed`.
    AUTH_LOGINS_TOTAL: IntCounterVec = "ciqadamq_auth_logins_total" by "result";
    /// CONNECTs refused outside the check of the credentials: `invalid_packet`, `client_id_too_long`,
    /// `foreign_client_id`, `too_many_properties`, `retain_disabled`, `response_topic`, `expired`, `invalid_token`,
    /// `logged_out`, `banned`, `not_authenticated` (without `ciqadamq-auth`), `max_connections`, `memory`,
    /// `sessions_full`, `no_quorum`, `unavailable`.
    CONNECT_REFUSED_TOTAL: IntCounterVec = "ciqadamq_connect_refused_total" by "reason";
    /// Time from CONNECT until the login is accepted or refused: about 0.0001 from the cache or fast verifier, 0.02
    /// with Argon2.
    AUTH_LOGIN_SECONDS: Histogram = "ciqadamq_auth_login_seconds";
    /// Passwords being hashed or waiting. Logins and REST can each queue `auth.hash_queue`.
    AUTH_HASHING: IntGauge = "ciqadamq_auth_hashing";
    /// Logins that no fast verifier or cache entry accepted, so that the password went to be hashed.
    AUTH_LOGINS_HASHED_TOTAL: IntCounter = "ciqadamq_auth_logins_hashed_total";
    /// New fast verifiers stored for logins on other nodes.
    AUTH_VERIFIERS_RECEIVED_TOTAL: IntCounter = "ciqadamq_auth_verifiers_received_total";
    /// Other nodes whose pepper is missing or differs from this node's.
    AUTH_PEERS_WITH_OTHER_PEPPER: IntGauge = "ciqadamq_auth_peers_with_other_pepper";
    /// CONNECTs refused because another user took the client id during the login.
    AUTH_CLIENT_ID_CONTESTED_TOTAL: IntCounter = "ciqadamq_auth_client_id_contested_total";
    /// CONNECTs refused at `limits.sessions_per_user`.
    AUTH_TOO_MANY_SESSIONS_TOTAL: IntCounter = "ciqadamq_auth_too_many_sessions_total";
    /// Empty offline sessions ended to make room at `limits.sessions_per_user`.
    SESSIONS_EVICTED_TOTAL: IntCounter = "ciqadamq_sessions_evicted_total";
    /// Stored subscriptions removed because the ACL no longer allows them.
    AUTH_SUBSCRIPTIONS_WITHDRAWN_TOTAL: IntCounter = "ciqadamq_auth_subscriptions_withdrawn_total";
    /// Sessions revoked because their user was deleted, disabled or changed.
    AUTH_SESSIONS_WITHDRAWN_TOTAL: IntCounter = "ciqadamq_auth_sessions_withdrawn_total";
    /// Sessions that lost their connection before CONNACK was written.
    AUTH_SESSIONS_REVIVED_TOTAL: IntCounter = "ciqadamq_auth_sessions_revived_total";
    /// Tokens of the identity provider: `ok`, or the reason for refusal.
    OIDC_TOKENS_TOTAL: IntCounterVec = "ciqadamq_oidc_tokens_total" by "result";
    /// Fetches of the identity provider's keys: `ok` or `failed`.
    OIDC_KEY_FETCHES_TOTAL: IntCounterVec = "ciqadamq_oidc_key_fetches_total" by "result";
    /// The identity provider's keys that can verify a token.
    OIDC_KEYS: IntGauge = "ciqadamq_oidc_keys";
    /// Requests to the authentication service: `allow`, `deny`, `timeout`, `unreachable`, `invalid` (another status or
    /// body), `busy` (no turn in time).
    AUTH_HTTP_REQUESTS_TOTAL: IntCounterVec = "ciqadamq_auth_http_requests_total" by "path", "result";
    /// Duration of the requests to the authentication service, including the wait for a turn.
    AUTH_HTTP_REQUEST_SECONDS: Histogram = "ciqadamq_auth_http_request_seconds";
    /// Requests that the cache of permissions has saved.
    AUTH_HTTP_CACHE_HITS_TOTAL: IntCounter = "ciqadamq_auth_http_cache_hits_total";
}

metrics! {
    section MESSAGES_SECTION;

    /// Accepted messages from clients, Wills and plugins.
    MESSAGES_RECEIVED_TOTAL: IntCounter = "ciqadamq_messages_received_total";
    /// Copies handed to sessions, each counted on one node.
    MESSAGES_DELIVERED_TOTAL: IntCounter = "ciqadamq_messages_delivered_total";
    /// Messages that matched no subscription.
    MESSAGES_WITHOUT_SUBSCRIBER_TOTAL: IntCounter = "ciqadamq_messages_without_subscriber_total";
    /// Dropped copies: `queue_full`, `expired`, `inflight_full`, `refused`, `session_expired`, `session_ended`,
    /// `other`. Expiry and ended sessions are normal.
    MESSAGES_DROPPED_TOTAL: IntCounterVec = "ciqadamq_messages_dropped_total" by "reason";
    /// Messages waiting to be sent, also in shared groups and AMQP queues.
    MESSAGES_QUEUED: IntGauge = "ciqadamq_messages_queued";
    /// Messages sent and not acknowledged.
    MESSAGES_INFLIGHT: IntGauge = "ciqadamq_messages_inflight";
    /// Expired messages removed from offline queues. They fire no hook and do not count as dropped.
    EXPIRED_OFFLINE_MESSAGES_TOTAL: IntCounter = "ciqadamq_expired_offline_messages_total";
    /// Pauses of clients that exceed `limits.publish_*`, also by the recipients of their messages or their searches for retained messages.
    AUTH_THROTTLED_TOTAL: IntCounter = "ciqadamq_auth_throttled_total";
    /// Clients disconnected after reading nothing for `limits.lag_secs`.
    AUTH_LAGGARDS_CLOSED_TOTAL: IntCounter = "ciqadamq_auth_laggards_closed_total";
    /// Refused messages: `not_granted`, `invalid_topic`, `targeted`, `response_topic`, `retain_not_allowed`,
    /// `too_many_retained`, `too_many_properties`, `malformed_properties`, `payload_format`, `withdrawn`,
    /// `unknown_user`, `service_unavailable`.
    ACL_PUBLISH_REFUSED_TOTAL: IntCounterVec = "ciqadamq_acl_publish_refused_total" by "reason";
    /// Refused filters: `not_granted`, `invalid_filter`, `reserved`, `prefix_disabled`, `too_many_subscriptions`,
    /// `withdrawn`, `unknown_user`, `service_unavailable`.
    ACL_SUBSCRIBE_REFUSED_TOTAL: IntCounterVec = "ciqadamq_acl_subscribe_refused_total" by "reason";
    /// Wills that the ACL refused when they were due.
    ACL_WILL_REFUSED_TOTAL: IntCounterVec = "ciqadamq_acl_will_refused_total" by "reason";
    /// Messages written to clients.
    DELIVERY_DIRECT_TOTAL: IntCounter = "ciqadamq_delivery_direct_total";
    /// Messages queued because the client's socket or window was full.
    DELIVERY_RETURNED_TOTAL: IntCounter = "ciqadamq_delivery_returned_total";
    /// Messages dropped for exceeding the client's Maximum Packet Size.
    DELIVERY_TOO_LARGE_TOTAL: IntCounter = "ciqadamq_delivery_too_large_total";
    /// Shared messages returned to their group when a connection ended.
    DELIVERY_INHERITED_TOTAL: IntCounter = "ciqadamq_delivery_inherited_total";
    /// Shared messages lost because no member was left.
    DELIVERY_LEFT_BEHIND_TOTAL: IntCounter = "ciqadamq_delivery_left_behind_total";
    /// Messages routed from the topic cache.
    ROUTER_HITS_TOTAL: IntCounter = "ciqadamq_router_hits_total";
    /// Messages that needed a search of the filter tree.
    ROUTER_MISSES_TOTAL: IntCounter = "ciqadamq_router_misses_total";
    /// Topics evicted from the topic cache.
    ROUTER_EVICTIONS_TOTAL: IntCounter = "ciqadamq_router_evictions_total";
}
