//! The metrics of AMQP, the backend's queues, HTTP groups and Kafka.

metrics! {
    section AMQP_SECTION;

    /// AMQP connections that have logged in.
    AMQP_CONNECTIONS: IntGauge = "ciqadamq_amqp_connections";
    /// Messages that AMQP clients have published.
    AMQP_PUBLISHED_TOTAL: IntCounter = "ciqadamq_amqp_published_total";
    /// Messages sent to AMQP clients.
    AMQP_DELIVERED_TOTAL: IntCounter = "ciqadamq_amqp_delivered_total";
    /// Channels and connections closed for a client's error.
    AMQP_ERRORS_TOTAL: IntCounterVec = "ciqadamq_amqp_errors_total" by "code";
    /// Messages that wait for a consumer.
    AMQP_QUEUE_MESSAGES: IntGaugeVec = "ciqadamq_amqp_queue_messages" by "queue";
    /// Messages that consumers have and have not acknowledged.
    AMQP_QUEUE_UNACKNOWLEDGED: IntGaugeVec = "ciqadamq_amqp_queue_unacknowledged" by "queue";
    /// Consumers on all nodes.
    AMQP_QUEUE_CONSUMERS: IntGaugeVec = "ciqadamq_amqp_queue_consumers" by "queue";
}

metrics! {
    section BACKEND_SECTION;

    /// The number of the backend's groups and queues, including those without series.
    BACKEND_QUEUES: IntGauge = "ciqadamq_backend_queues";
    /// Messages that wait for a consumer, or for the acknowledgement of an HTTP group's backend.
    BACKEND_QUEUE_MESSAGES: GaugeVec = "ciqadamq_backend_queue_messages" by "kind", "name";
    /// Size of those messages.
    BACKEND_QUEUE_BYTES: GaugeVec = "ciqadamq_backend_queue_bytes" by "kind", "name";
    /// Time since the first waiting message was published; 0 if none waits.
    BACKEND_QUEUE_OLDEST_SECONDS: GaugeVec = "ciqadamq_backend_queue_oldest_seconds" by "kind", "name";
    /// Messages that consumers have and have not acknowledged.
    BACKEND_QUEUE_UNACKNOWLEDGED: GaugeVec = "ciqadamq_backend_queue_unacknowledged" by "kind", "name";
    /// Size of the messages that consumers have and have not acknowledged.
    BACKEND_QUEUE_UNACKNOWLEDGED_BYTES: GaugeVec = "ciqadamq_backend_queue_unacknowledged_bytes" by "kind", "name";
    /// For how long this node has seen the oldest unacknowledged message with a consumer.
    BACKEND_QUEUE_UNACKNOWLEDGED_SECONDS: GaugeVec = "ciqadamq_backend_queue_unacknowledged_seconds" by "kind", "name";
    /// A queue's consumers, or a group's connected members.
    BACKEND_QUEUE_CONSUMERS: GaugeVec = "ciqadamq_backend_queue_consumers" by "kind", "name";
    /// Messages that a work queue will try again.
    BACKEND_QUEUE_FAILING: GaugeVec = "ciqadamq_backend_queue_failing" by "kind", "name";
    /// Messages that a work queue has parked.
    BACKEND_QUEUE_PARKED: GaugeVec = "ciqadamq_backend_queue_parked" by "kind", "name";
    /// Remembered idempotency keys.
    IDEMPOTENCY_KEYS: IntGauge = "ciqadamq_idempotency_keys";
    /// Repeated messages that an idempotency key has stopped.
    IDEMPOTENCY_DUPLICATES_TOTAL: IntCounter = "ciqadamq_idempotency_duplicates_total";
    /// How long an idempotency key lasts.
    IDEMPOTENCY_KEY_SECONDS: IntGauge = "ciqadamq_idempotency_key_seconds";
    /// Members of a declared group that have subscribed at QoS 0.
    BACKEND_QUEUE_QOS_0_MEMBERS: GaugeVec = "ciqadamq_backend_queue_qos_0_members" by "kind", "name";
    /// 1 if the first message will expire into a dead-letter exchange, so that the queue needs no consumer.
    BACKEND_QUEUE_DELAYING: GaugeVec = "ciqadamq_backend_queue_delaying" by "kind", "name";
    /// 0 if the queue delays messages, parks dead letters or only keeps the latest messages.
    BACKEND_QUEUE_NEEDS_CONSUMER: GaugeVec = "ciqadamq_backend_queue_needs_consumer" by "kind", "name";
    /// The used part of the length at which a queue with `reject-publish` refuses messages.
    BACKEND_QUEUE_LIMIT_RATIO: GaugeVec = "ciqadamq_backend_queue_limit_ratio" by "kind", "name";
    /// Messages that the backend's groups, queues and sessions have lost, without those that you have configured.
    /// `no_backend` counts those that missed an ended group, `no_subscriber` those that the backend had not subscribed
    /// to, and `failure_code` those that a worker has refused. Only one node counts each.
    BACKEND_LOST_TOTAL: IntCounterVec = "ciqadamq_backend_lost_total" by "reason";
    /// Users at 70% of their `input_quota`, or whose `account` or `delayed` messages have grown beyond that on this
    /// node in the last five minutes; at most 100.
    SESSION_STORE_USERS_NEAR_LIMIT: IntGaugeVec = "ciqadamq_session_store_users_near_limit" by "limit";
    /// The used part of each limit on the cluster's queues, exchanges, bindings and policies.
    AMQP_OBJECTS_RATIO: GaugeVec = "ciqadamq_amqp_objects_ratio" by "limit";
}

metrics! {
    section HTTP_GROUPS_SECTION;

    /// Requests, including probes: `ok`, another `status`, `invalid_response`, `no_response` or `no_connection`.
    HTTP_GROUP_REQUESTS_TOTAL: IntCounterVec = "ciqadamq_http_group_requests_total" by "group", "outcome";
    /// Messages and events in those requests.
    HTTP_GROUP_ITEMS_TOTAL: IntCounterVec = "ciqadamq_http_group_items_total" by "group";
    /// Duration of an HTTP group's requests.
    HTTP_GROUP_REQUEST_SECONDS: HistogramVec = "ciqadamq_http_group_request_seconds" by "group";
}

metrics! {
    section KAFKA_SECTION;

    /// Records that Kafka has confirmed, or that were published from Kafka.
    KAFKA_RECORDS_TOTAL: IntCounterVec = "ciqadamq_kafka_records_total" by "direction", "bridge";
    /// Records that can never be bridged.
    KAFKA_SKIPPED_TOTAL: IntCounterVec = "ciqadamq_kafka_skipped_total" by "direction", "bridge";
    /// Failures after which a bridge tries again.
    KAFKA_ERRORS_TOTAL: IntCounterVec = "ciqadamq_kafka_errors_total" by "direction", "bridge";
    /// Partitions that this node reads for an ingress.
    KAFKA_PARTITIONS: IntGaugeVec = "ciqadamq_kafka_partitions" by "bridge";
}
