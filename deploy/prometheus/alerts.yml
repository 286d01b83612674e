# Alerts that suit every installation. docs/reference/metrics.md lists all metrics.
# docs/operating/monitor.md explains the severities.
# Test changes with: promtool test rules *.test.yml
groups:
  - name: ciqadamq
    rules:
      - alert: CiqadamqDown
        expr: up{job="ciqadamq"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond"
      # The next two leave out the kinds of problem that have more detailed alerts below.
      - alert: CiqadamqCriticalProblem
        expr: max by (job, kind) (ciqadamq_problems{severity="critical",kind!~"no_consumer|hung_consumer|refused"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "`ciqadamq status` reports the problem {{ $labels.kind }}, and has its remedy"
      - alert: CiqadamqProblem
        expr: |
          max by (job, kind) (ciqadamq_problems{severity="warning",
            kind!~"old_backlog|failing_messages|parked_messages|qos_0_member|near_limit|refused|too_many_sessions"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "`ciqadamq status` reports the problem {{ $labels.kind }}, and has its remedy"
      - alert: CiqadamqLetsNobodyIn
        expr: ciqadamq_cluster_routes_works == 0 unless ciqadamq_cluster_routes_degraded == 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no quorum and refuses new connections"
      - alert: CiqadamqRoutesDegraded
        expr: ciqadamq_cluster_routes_degraded == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} serves without the routing table; /ready has the reason"
      - alert: CiqadamqUsersReadOnly
        expr: ciqadamq_users_writable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses user changes; GET /api/v1/cluster has the reason"
      - alert: CiqadamqUsersDiffer
        # Nodes are scraped at different times, so their current revisions differ whenever users change often.
        # This assumes one job per cluster.
        expr: ciqadamq_users_revision < on (job) group_left () max by (job) (ciqadamq_users_revision offset 2m)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is more than two minutes behind on user changes"
      - alert: CiqadamqSessionsDiverged
        expr: increase(ciqadamq_sessions_divergences_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} discarded its sessions; acknowledged messages may be lost"
      - alert: CiqadamqSessionsMismatch
        expr: increase(ciqadamq_sessions_identity_mismatches_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refused a request from a node whose sessions differ from its own"
      # The next two can count before the first scrape.
      - alert: CiqadamqSessionStoreDamaged
        expr: ciqadamq_sessions_store_damage_total > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damage in its session store since its start; check the disk"
      - alert: CiqadamqMessagesUnreadable
        expr: ciqadamq_sessions_unreadable_messages_total > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has dropped {{ $value }} damaged messages since its start"
      - alert: CiqadamqSessionsVoteWithheld
        expr: ciqadamq_sessions_vote_withheld == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} may have forgotten session changes and votes only with all members; start all nodes"
      - alert: CiqadamqNoLease
        expr: avg_over_time(ciqadamq_sessions_lease_held[2m]) < 0.7
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} holds or refuses QoS 1 and 2 messages; check its disk and its link to the leader"
      - alert: CiqadamqSessionsLeaderSteppedDown
        expr: increase(ciqadamq_sessions_step_downs_total{reason!="stopping"}[10m]) > 0
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} gave up leading the sessions: {{ $labels.reason }}"
      - alert: CiqadamqSessionsDiskSlow
        expr: ciqadamq_sessions_append_delay_seconds > 0.1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes {{ $value | humanizeDuration }} for an entry of the session log"
      - alert: CiqadamqClockWrong
        expr: abs(ciqadamq_clock_skew_seconds) > 2
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the clock of {{ $labels.instance }} differs from the log time by {{ $value }} s"
      - alert: CiqadamqUpgradeUnfinished
        expr: ciqadamq_sessions_cluster_version < 10
        for: 1d
        labels: {severity: info}
        annotations:
          summary: "the session log is still at cluster version {{ $value }}; `ciqadamq cluster status` names the nodes that it waits for"
      - alert: CiqadamqUsersDiverged
        expr: increase(ciqadamq_users_divergences_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} discarded its users; its log names those whose changes may be lost"
      - alert: CiqadamqUsersMismatch
        expr: ciqadamq_users_differing_peers > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has other users than a peer, and no majority decides; start or upgrade all nodes"
      - alert: CiqadamqUsersAbstaining
        expr: ciqadamq_users_abstains == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} may have forgotten user changes and does not vote; start all nodes"
      - alert: CiqadamqUsersForgotten
        expr: increase(ciqadamq_users_rewound_followers_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "a node's disk forgot acknowledged user changes; the log of {{ $labels.instance }} names it"
      - alert: CiqadamqUsersLeaderResigned
        expr: increase(ciqadamq_users_resignations_total{cause!="stopping"}[10m]) > 0
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} gave up leading the users: {{ $labels.cause }}"
      - alert: CiqadamqUsersDiskSlow
        # The gauge keeps its value until the next write, so an idle node does not count.
        expr: |
          ciqadamq_users_disk_delay_seconds > 0.6 and changes(ciqadamq_users_disk_delay_seconds[1m]) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes {{ $value | humanizeDuration }} to write a user change"
      - alert: CiqadamqMemoryHigh
        # Queues are shed from 0.75 on, and publishers are paused from 0.9 on.
        expr: ciqadamq_memory_used_bytes / (ciqadamq_memory_limit_bytes > 0) > 0.7
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit"
      - alert: CiqadamqMemoryAlarm
        # The alarm comes and goes while consumers are only a little too slow.
        expr: max_over_time(ciqadamq_memory_alarm[5m]) == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} holds messages back for lack of memory; `ciqadamq status` names the cause and the remedy"
      - alert: CiqadamqOpenFilesHigh
        expr: ciqadamq_open_files / (ciqadamq_open_files_limit > 0) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its open files; raise LimitNOFILE"
      - alert: CiqadamqQueuesShed
        expr: increase(ciqadamq_queues_shed_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} disconnected slow clients for lack of memory; its log names them"
      - alert: CiqadamqNodeAtLimit
        expr: sum without (listener) (increase(ciqadamq_gate_refused_total{reason=~"memory|open_files"}[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses clients for lack of {{ $labels.reason }}"
      - alert: CiqadamqSessionStoreReadOnly
        expr: ciqadamq_session_store_writable == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write messages to disk; /ready has the reason"
      # Every node reports the same two ratios.
      - alert: CiqadamqSessionStoreFilling
        # Backlogs stop growing at 0.75 at the latest. A store that drops its oldest messages is meant to be full.
        expr: max by (job) (ciqadamq_session_store_usage_ratio unless ciqadamq_session_store_drops_oldest == 1) > 0.7
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the session store is {{ $value | humanizePercentage }} full; the console's Store page lists the largest queues"
          runbook: docs/operating/recover.md#near_limit
      - alert: CiqadamqQueueLarge
        # A queue's share of the store is a sixteenth, or 0.0625.
        expr: max by (job) (ciqadamq_session_store_largest_queue_ratio) > 0.05
        for: 5m
        labels: {severity: info}
        annotations:
          summary: "one queue holds {{ $value | humanizePercentage }} of the session store; the console's Store page names it"
      - alert: CiqadamqBackendBehind
        # The backend's queues may refuse messages from half of the store on.
        expr: max by (job) (ciqadamq_session_store_backend_ratio) > 0.35
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the backend's queues hold {{ $value | humanizePercentage }} of the session store; start or add workers"
          runbook: docs/operating/recover.md#near_limit
      # Every node reports the same queues.
      - alert: CiqadamqBacklogWithoutConsumer
        # The age leaves out queues that a client polls. Nobody polls a group, and its limits can keep its messages young.
        expr: |
          max by (job, kind, name) (
            ciqadamq_backend_queue_messages
              and (
                ciqadamq_backend_queue_oldest_seconds > 60
                or (ciqadamq_backend_queue_messages{kind=~"group|session"} > 0 and ciqadamq_backend_queue_messages offset 2m > 0)
              )
              and ciqadamq_backend_queue_consumers == 0
              and ciqadamq_backend_queue_needs_consumer == 1
          )
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "the {{ $labels.kind }} {{ $labels.name }} has no consumer, and {{ $value }} messages wait"
          runbook: docs/operating/recover.md#no_consumer
      - alert: CiqadamqConsumerHangs
        # The default of limits.old_backlog_secs, as in the next alert.
        expr: max by (job, kind, name) (ciqadamq_backend_queue_unacknowledged_seconds) > 300
        labels: {severity: warning}
        annotations:
          summary: "a consumer of the {{ $labels.kind }} {{ $labels.name }} has kept a message for {{ $value | humanizeDuration }}"
          runbook: docs/operating/recover.md#hung_consumer
      - alert: CiqadamqMessagesFailing
        expr: max by (job, name) (ciqadamq_backend_queue_failing) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the work queue {{ $labels.name }} is retrying {{ $value }} messages"
          runbook: docs/operating/recover.md#failing_messages
      - alert: CiqadamqMessagesParked
        expr: max by (job, name) (ciqadamq_backend_queue_parked) > 0
        labels: {severity: warning}
        annotations:
          summary: "the work queue {{ $labels.name }} has parked {{ $value }} messages"
          runbook: docs/operating/recover.md#parked_messages
      - alert: CiqadamqIdempotencyKeysShort
        expr: min by (job) (ciqadamq_idempotency_key_seconds) < 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "idempotency keys last only {{ $value }} s; raise mqtt.idempotency_keys"
      - alert: CiqadamqMemberAtQos0
        expr: max by (job, name) (ciqadamq_backend_queue_qos_0_members) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "the declared group {{ $labels.name }} has a member at QoS 0, which loses messages when it stops"
          runbook: docs/operating/recover.md#qos_0_member
      - alert: CiqadamqBackendLosesMessages
        # The second operand covers the first sample of a series.
        expr: |
          sum by (job, reason) (
            increase(ciqadamq_backend_lost_total[5m]) > 0
            or (ciqadamq_backend_lost_total > 0 unless last_over_time(ciqadamq_backend_lost_total[1d] offset 5m))
          )
        labels: {severity: critical}
        annotations:
          summary: "the backend loses messages ({{ $labels.reason }}); `ciqadamq status` names the queue or topic"
          runbook: docs/operating/recover.md#discarded
      - alert: CiqadamqBacklogGettingOlder
        expr: |
          max by (job, kind, name) (
            ciqadamq_backend_queue_oldest_seconds > 300
              and delta(ciqadamq_backend_queue_oldest_seconds[3m]) > 0
              and ciqadamq_backend_queue_consumers > 0
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the consumers of the {{ $labels.kind }} {{ $labels.name }} are {{ $value | humanizeDuration }} behind"
          runbook: docs/operating/recover.md#old_backlog
      - alert: CiqadamqQueueNearLimit
        expr: max by (job, kind, name) (ciqadamq_backend_queue_limit_ratio) >= 0.7
        labels: {severity: warning}
        annotations:
          summary: "the queue {{ $labels.name }} has {{ $value | humanizePercentage }} of the length at which it refuses messages"
          runbook: docs/operating/recover.md#near_limit
      - alert: CiqadamqAmqpObjectsNearLimit
        expr: max by (job, limit) (ciqadamq_amqp_objects_ratio) >= 0.7
        labels: {severity: warning}
        annotations:
          summary: "the cluster has {{ $value | humanizePercentage }} of the AMQP {{ $labels.limit }} that it allows"
          runbook: docs/operating/recover.md#near_limit
      - alert: CiqadamqUserNearLimit
        expr: max by (job, limit) (ciqadamq_session_store_users_near_limit) > 0
        labels: {severity: info}
        annotations:
          summary: "{{ $value }} users are near the limit {{ $labels.limit }}; `ciqadamq status` names them"
          runbook: docs/operating/recover.md#near_limit
      - alert: CiqadamqUserRefused
        # CiqadamqMessagesRefused covers the other reasons. The second operand covers the first sample of a series.
        expr: |
          sum by (job, reason) (
            increase(ciqadamq_session_store_limit_reached_total{reason=~"input_quota|account_full|delayed_limit"}[5m]) > 0
            or (ciqadamq_session_store_limit_reached_total{reason=~"input_quota|account_full|delayed_limit"} > 0
              unless last_over_time(ciqadamq_session_store_limit_reached_total[1d] offset 5m))
          )
        labels: {severity: warning}
        annotations:
          summary: "users are refused at the limit {{ $labels.reason }}; `ciqadamq status` names them, the queue and the key"
          runbook: docs/operating/recover.md#refused
      - alert: CiqadamqTooManySessions
        expr: sum by (job) (increase(ciqadamq_auth_too_many_sessions_total[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "logins are refused at limits.sessions_per_user; `ciqadamq status` names them"
          runbook: docs/operating/recover.md#too_many_sessions
      - alert: CiqadamqMessagesRefused
        expr: increase(ciqadamq_session_store_refused_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses messages that it cannot store; `ciqadamq status` names the limit"
          runbook: docs/operating/recover.md#refused
      - alert: CiqadamqQueuesOverflow
        # A queue with a length of its own, and a crowded store that drops its oldest messages, do so all the time.
        # increase() misses the first sample of a series, so a new series counts by its value. The factor allows for
        # the extrapolation of increase().
        expr: |
          sum by (instance) (
            increase(ciqadamq_messages_dropped_total{reason="queue_full"}[10m]) > 0
            or (ciqadamq_messages_dropped_total{reason="queue_full"} > 0
              unless last_over_time(ciqadamq_messages_dropped_total[1d] offset 10m))
          )
          unless on (instance) (
            1.1 * sum by (instance) (
              (ciqadamq_session_store_discarded_total{reason=~"declared_length|length_limit"}
                unless last_over_time(ciqadamq_session_store_discarded_total[1d] offset 10m))
              or increase(ciqadamq_session_store_discarded_total{reason=~"declared_length|length_limit"}[10m])
            )
            >= sum by (instance) (
              (ciqadamq_messages_dropped_total{reason="queue_full"}
                unless last_over_time(ciqadamq_messages_dropped_total[1d] offset 10m))
              or increase(ciqadamq_messages_dropped_total{reason="queue_full"}[10m])
            )
          )
          unless on (instance) (ciqadamq_session_store_usage_ratio > 0.7 and ciqadamq_session_store_drops_oldest == 1)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops the oldest messages of clients that are offline or slow"
      - alert: CiqadamqForwardsDropped
        expr: increase(ciqadamq_cluster_forward_dropped_total[5m]) > 0 and on () (min(min_over_time(ciqadamq_cluster_node_up[6m])) == 1)
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} drops messages for other nodes, which are up"
      - alert: CiqadamqMessagesDoNotPass
        expr: ciqadamq_cluster_node_reached == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot send messages to node {{ $labels.node }}, which is up; check port 5363"
      - alert: CiqadamqLoginsBusy
        expr: |
          sum by (instance) (
            increase(ciqadamq_auth_logins_total{result=~"busy|directory_unavailable"}[5m]) > 0
            or (ciqadamq_auth_logins_total{result=~"busy|directory_unavailable"} > 0
              unless last_over_time(ciqadamq_auth_logins_total[1d] offset 5m))
          )
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses logins that it cannot verify"
      - alert: CiqadamqGuessing
        expr: |
          sum(rate(ciqadamq_auth_logins_total{result=~"wrong_password|unknown_user|braked"}[10m]))
            > 0.1 * sum(rate(ciqadamq_auth_logins_total[10m])) and sum(rate(ciqadamq_auth_logins_total[10m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "more than a tenth of the logins fail"
      - alert: CiqadamqClientsGone
        expr: sum(ciqadamq_connections) < 0.5 * sum(ciqadamq_connections offset 10m) and sum(ciqadamq_connections offset 10m) > 100
        labels: {severity: critical}
        annotations:
          summary: "half of the clients have disconnected"
      - alert: CiqadamqSecretsStale
        expr: ciqadamq_secrets_stale == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot read {{ $labels.secret }}; do not restart it meanwhile"
      - alert: CiqadamqVaultTokenNotRenewed
        expr: ciqadamq_secrets_renewal_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot renew its vault token; /ready has the reason"
      - alert: CiqadamqKafkaBridgeFailing
        # An egress moves between the nodes while it fails.
        expr: sum by (job, direction, bridge) (increase(ciqadamq_kafka_errors_total[2m])) > 0
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: "the Kafka {{ $labels.direction }} {{ $labels.bridge }} keeps failing; `ciqadamq status` has the reason"
          runbook: docs/operating/recover.md#bridge
      - alert: CiqadamqKafkaIngressIdle
        expr: sum by (job, bridge) (ciqadamq_kafka_partitions) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "no node reads a partition for the Kafka ingress {{ $labels.bridge }}; check its consumer group in Kafka"
      - alert: CiqadamqKafkaRecordsSkipped
        expr: sum by (job, direction, bridge) (increase(ciqadamq_kafka_skipped_total[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "the Kafka {{ $labels.direction }} {{ $labels.bridge }} skips records; the nodes' logs name them"
      - alert: CiqadamqReloadFailed
        expr: ciqadamq_config_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not reload its configuration; correct it before the next restart"
      - alert: CiqadamqCertificateExpiresSoon
        # Within 14 days, or in the last quarter of a shorter period. Automatic renewals happen earlier.
        expr: |
          0 < ciqadamq_certificate_expiry_timestamp_seconds - time() < clamp_max(
            (ciqadamq_certificate_expiry_timestamp_seconds - ciqadamq_certificate_start_timestamp_seconds) / 4, 14 * 86400)
        labels: {severity: warning}
        annotations:
          summary: "the certificate in {{ $labels.key }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
      - alert: CiqadamqCertificateExpired
        expr: ciqadamq_certificate_expiry_timestamp_seconds <= time()
        labels: {severity: critical}
        annotations:
          summary: "the certificate in {{ $labels.key }} of {{ $labels.instance }} has expired"
      - alert: CiqadamqCertificateNotRenewed
        expr: ciqadamq_certificate_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has refused the new files of {{ $labels.key }}; its log has the reason"
