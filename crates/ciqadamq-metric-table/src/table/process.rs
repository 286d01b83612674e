//! The metrics of a node's resources, API, configuration and secrets.

metrics! {
    section RESOURCES_SECTION;

    /// Resident memory of the process; 0 except on Linux.
    MEMORY_BYTES: IntGauge = "ciqadamq_memory_bytes";
    /// The memory limit that the node keeps within.
    MEMORY_LIMIT_BYTES: PullingGauge = "ciqadamq_memory_limit_bytes";
    /// The memory that counts against the node's limit, including the kernel's share.
    MEMORY_USED_BYTES: PullingGauge = "ciqadamq_memory_used_bytes";
    /// 1 during the memory alarm.
    MEMORY_ALARM: PullingGauge = "ciqadamq_memory_alarm";
    /// The size of the memory pool, which limits the messages on their way in.
    MEMORY_POOL_LIMIT_BYTES: PullingGauge = "ciqadamq_memory_pool_limit_bytes";
    /// The memory that those messages have reserved.
    MEMORY_POOL_USED_BYTES: PullingGauge = "ciqadamq_memory_pool_used_bytes";
    /// Messages and requests that wait for room in the pool now.
    MEMORY_POOL_WAITING: PullingGauge = "ciqadamq_memory_pool_waiting";
    /// Messages and requests that have waited for room in the pool.
    MEMORY_POOL_WAITS_TOTAL: IntCounter = "ciqadamq_memory_pool_waits_total";
    /// The sum of those waits.
    MEMORY_POOL_WAIT_SECONDS_TOTAL: Counter = "ciqadamq_memory_pool_wait_seconds_total";
    /// HTTP requests that found no room in the pool, or whose body was too slow while others waited.
    MEMORY_POOL_REFUSALS_TOTAL: IntCounter = "ciqadamq_memory_pool_refusals_total";
    /// Memory in the buffers of connections.
    BUFFERED_BYTES: IntGauge = "ciqadamq_buffered_bytes";
    /// Connections closed to free memory.
    QUEUES_SHED_TOTAL: IntCounter = "ciqadamq_queues_shed_total";
    /// Open file descriptors.
    OPEN_FILES: PullingGauge = "ciqadamq_open_files";
    /// The limit of open file descriptors.
    OPEN_FILES_LIMIT: PullingGauge = "ciqadamq_open_files_limit";
    /// Free space on the session store's file system; 0 if the store has no directory.
    DISK_FREE_BYTES: IntGauge = "ciqadamq_disk_free_bytes";
}

metrics! {
    section API_SECTION;

    /// Requests by route template.
    REST_REQUESTS_TOTAL: IntCounterVec = "ciqadamq_rest_requests_total" by "route", "method", "status";
    /// Time from the request head to the response head: about 0.005, or 0.05 to create a user.
    REST_REQUEST_DURATION_SECONDS: HistogramVec = "ciqadamq_rest_request_duration_seconds" by "route";
    /// Requests in progress, without the calls on other nodes' standing connections. The limit for user changes is
    /// 1,024.
    REST_REQUESTS_IN_FLIGHT: IntGauge = "ciqadamq_rest_requests_in_flight";
    /// Open connections, including those of other nodes. The limit is 1,024.
    REST_CONNECTIONS: IntGauge = "ciqadamq_rest_connections";
    /// Refused tokens: `missing`, `wrong`, `braked` (throttled), `busy`, `forbidden` (lacks a scope).
    REST_TOKEN_REFUSALS_TOTAL: IntCounterVec = "ciqadamq_rest_token_refusals_total" by "reason";
    /// The cluster's [problems](problems.md#problems), as `ciqadamq status` lists them. The kind `node` has a series for
    /// each `node` and each of its [reasons](problems.md#readiness), or the reason `unreachable`. A scrape updates the metric,
    /// at most every 10 s. If that takes over half a second, the next scrape shows the result.
    PROBLEMS: IntGaugeVec = "ciqadamq_problems" by "kind", "severity", "node", "reason";
}

metrics! {
    section CONFIGURATION_SECTION;

    /// 1 if the last reload found problems in the file or its certificates.
    CONFIG_RELOAD_FAILED: IntGauge = "ciqadamq_config_reload_failed";
    /// When the file in use expires, in Unix seconds. `key` is its configuration key.
    CERTIFICATE_EXPIRY_TIMESTAMP_SECONDS: IntGaugeVec = "ciqadamq_certificate_expiry_timestamp_seconds" by "key";
    /// When the certificate whose expiry is reported became valid, in Unix seconds.
    CERTIFICATE_START_TIMESTAMP_SECONDS: IntGaugeVec = "ciqadamq_certificate_start_timestamp_seconds" by "key";
    /// 1 if the last renewal was refused and the previous files are in use. `mqtt.tls_cert` also covers
    /// `mqtt.tls_client_ca`.
    CERTIFICATE_RELOAD_FAILED: IntGaugeVec = "ciqadamq_certificate_reload_failed" by "key";
}

metrics! {
    section SECRETS_SECTION;

    /// 1 if the last read failed and an earlier value is in use.
    SECRETS_STALE: IntGaugeVec = "ciqadamq_secrets_stale" by "secret";
    /// 1 if the node's vault token cannot be renewed.
    SECRETS_RENEWAL_FAILED: IntGauge = "ciqadamq_secrets_renewal_failed";
    /// Reads of a secret from its source, by outcome.
    SECRETS_READS_TOTAL: IntCounterVec = "ciqadamq_secrets_reads_total" by "secret", "outcome";
    /// New values of a secret since the start.
    SECRETS_CHANGES_TOTAL: IntCounterVec = "ciqadamq_secrets_changes_total" by "secret";
}
