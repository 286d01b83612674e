# Alerts that suit every installation. docs/operating/monitor.md explains them, and docs/reference/metrics.md lists all metrics.
# Test changes with: promtool test rules *.test.yml
#
# Two rules cover every problem of `ciqadamq status`. The others cover only what that list lacks: a node that is down,
# a rate, a level that lasts, a past event, or the view from outside.
#
# A critical state must last for a minute, so that a restart of up to 45 s fires nothing. With intervals of 15 s, the
# alert still arrives within two minutes.
groups:
  - name: ciqadamq
    rules:
      - alert: CiqadamqDown
        # A node that crashes again and again is never down for a whole minute.
        expr: up{job="ciqadamq"} == 0 or changes(up{job="ciqadamq"}[10m]) > 6
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond, or keeps restarting"
          runbook: docs/operating/recover.md#unreachable
      # Every node reports the problems of the whole cluster. Only the kind `node` has the labels `node` and `reason`.
      - alert: CiqadamqCriticalProblem
        expr: max by (job, kind, node, reason) (ciqadamq_problems{severity="critical"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.node }}node {{ . }}{{ else }}the broker{{ end }} has the problem {{ or $labels.reason $labels.kind }}; `ciqadamq status` has the details"
          runbook: "docs/operating/recover.md#{{ or $labels.reason $labels.kind }}"
      - alert: CiqadamqProblem
        expr: max by (job, kind, node, reason) (ciqadamq_problems{severity="warning"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.node }}node {{ . }}{{ else }}the broker{{ end }} has the problem {{ or $labels.reason $labels.kind }}; `ciqadamq status` has the details"
          runbook: "docs/operating/recover.md#{{ or $labels.reason $labels.kind }}"
      # The next four need blackbox_exporter, and are silent without its job.
      - alert: CiqadamqProbeFailed
        expr: probe_success{job="ciqadamq-probe"} == 0 or changes(probe_success{job="ciqadamq-probe"}[10m]) > 6
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} fails the probe from outside"
          runbook: docs/operating/recover.md#probe_failed
      - alert: CiqadamqProbeCertificateExpired
        # A probe that refuses a certificate reports no date, so the rule uses the last one that it has seen.
        expr: |
          last_over_time(probe_ssl_earliest_cert_expiry{job="ciqadamq-probe"}[1d]) <= time()
            and probe_success{job="ciqadamq-probe"}
        labels: {severity: critical}
        annotations:
          summary: "the certificate of {{ $labels.instance }} has expired"
          runbook: docs/operating/recover.md#probe_certificate
      - alert: CiqadamqProbeCertificateExpiresSoon
        expr: 0 < probe_ssl_earliest_cert_expiry{job="ciqadamq-probe"} - time() < 14 * 86400
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "the certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          runbook: docs/operating/recover.md#probe_certificate
      - alert: CiqadamqProberDown
        expr: min by (job) (up{job="ciqadamq-probe"}) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "blackbox_exporter does not respond, so nothing watches the site from outside"
          runbook: docs/operating/recover.md#prober_down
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
        # This finds a lease that comes and goes. A start of a minute keeps the average low for two and a half.
        expr: avg_over_time(ciqadamq_sessions_lease_held[2m]) < 0.7
        for: 3m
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
      - alert: CiqadamqQueueLarge
        # A queue's share of the store is a sixteenth, or 0.0625.
        expr: max by (job) (ciqadamq_session_store_largest_queue_ratio) > 0.05
        for: 5m
        labels: {severity: info}
        annotations:
          summary: "one queue holds {{ $value | humanizePercentage }} of the session store; the console's Store page names it"
      - alert: CiqadamqBackendLosesMessages
        # The problem `no_subscriber` ends when the backend subscribes, but its messages stay lost. All other losses are the
        # problem `discarded`. The second operand covers the first sample of a series.
        expr: |
          sum by (job, reason) (
            increase(ciqadamq_backend_lost_total{reason="no_subscriber"}[5m]) > 0
            or (ciqadamq_backend_lost_total{reason="no_subscriber"} > 0
              unless last_over_time(ciqadamq_backend_lost_total[1d] offset 5m))
          )
        labels: {severity: critical}
        annotations:
          summary: "the backend has missed messages on a topic to which it had not subscribed"
          runbook: docs/operating/recover.md#no_subscriber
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
      - alert: CiqadamqLoginsBusy
        # The refusals must go on for over a minute, because all clients log in at once after a restart.
        expr: sum by (instance) (increase(ciqadamq_auth_logins_total{result=~"busy|directory_unavailable"}[2m])) > 0
        for: 3m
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
        # The clients return within this time after a restart.
        expr: sum(ciqadamq_connections) < 0.5 * sum(ciqadamq_connections offset 10m) and sum(ciqadamq_connections offset 10m) > 100
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "half of the clients have disconnected"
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
