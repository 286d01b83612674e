# Run with: promtool test rules alerts.test.yml
# Each check lists all alerts that fire at that time.
rule_files: [alerts.yml]
evaluation_interval: 15s

tests:
  - name: a healthy cluster with a user change every 5 s
    interval: 15s
    input_series:
      - series: ciqadamq_users_revision{job="ciqadamq",instance="a"}
        values: 0+3x80
      - series: ciqadamq_users_revision{job="ciqadamq",instance="b"}
        values: 2+3x80
      - series: ciqadamq_messages_dropped_total{instance="a",reason="queue_full"}
        values: 0+0x80
      - series: ciqadamq_auth_logins_total{instance="a",result="ok"}
        values: 0+100x80
      - series: ciqadamq_auth_logins_total{instance="a",result="wrong_password"}
        values: 0+1x80
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples: []

  # The backend dies just after the scrape at 0 s, so the problem misses that one. An evaluation that has just missed the
  # next scrape would add 15 s, and Alertmanager waits 10 s. That makes 100 s.
  - name: a dead backend fires one critical alert for all nodes after 75 s
    interval: 15s
    input_series:
      - series: ciqadamq_problems{job="ciqadamq",instance="a",kind="bridge",severity="critical"}
        values: _ 1+0x20
      - series: ciqadamq_problems{job="ciqadamq",instance="b",kind="bridge",severity="critical"}
        values: _ 1+0x20
    alert_rule_test:
      - alertname: CiqadamqCriticalProblem
        eval_time: 75s
        exp_alerts:
          - exp_labels: {job: ciqadamq, kind: bridge, severity: critical}
            exp_annotations:
              summary: the broker has the problem bridge; `ciqadamq status` has the details
              runbook: docs/operating/recover.md#bridge

  - name: an alert names a node and its reason, and ends with the problem
    interval: 15s
    input_series:
      - series: ciqadamq_problems{job="ciqadamq",instance="a",kind="node",node="2",reason="disk-low",severity="warning"}
        values: 1+0x12 0+0x8
    alert_rule_test:
      - alertname: CiqadamqProblem
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: ciqadamq, kind: node, node: "2", reason: disk-low, severity: warning}
            exp_annotations:
              summary: node 2 has the problem disk-low; `ciqadamq status` has the details
              runbook: docs/operating/recover.md#disk-low
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []

  # An outage of 45 s can meet four scrapes. Node a is down for that long, and node b takes that long to become ready.
  - name: restarts of the broker and of the backend fire nothing
    interval: 15s
    input_series:
      - series: up{job="ciqadamq",instance="a"}
        values: 1+0x47 0+0x3 1+0x30
      - series: ciqadamq_connections{job="ciqadamq",instance="a"}
        values: 1000+0x47 stale _x3 0 100 300 600 1000+0x26
      - series: ciqadamq_auth_logins_total{job="ciqadamq",instance="a",result="busy"}
        values: 0+0x47 stale _x3 0 200 400 450+0x27
      - series: ciqadamq_sessions_lease_held{job="ciqadamq",instance="b"}
        values: 1+0x47 0+0x3 1+0x30
      - series: ciqadamq_users_writable{job="ciqadamq",instance="b"}
        values: 1+0x47 0+0x3 1+0x30
      - series: ciqadamq_problems{job="ciqadamq",instance="b",kind="node",node="2",reason="sessions",severity="critical"}
        values: _x48 1+0x3 0+0x30
      - series: ciqadamq_problems{job="ciqadamq",instance="b",kind="bridge",severity="critical"}
        values: _x60 1+0x3 0+0x18
      - series: probe_success{job="ciqadamq-probe",instance="chat.example.com:8883"}
        values: 1+0x47 0+0x3 1+0x30
    promql_expr_test:
      - expr: &ever_fired count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 20m
        exp_samples: []

  - name: a new site that needs its first minute to start fires nothing
    interval: 15s
    input_series:
      - series: up{job="ciqadamq",instance="a"}
        values: 0+0x3 1+0x20
      - series: ciqadamq_sessions_lease_held{job="ciqadamq",instance="b"}
        values: 0+0x3 1+0x20
      - series: ciqadamq_problems{job="ciqadamq",instance="b",kind="node",node="2",reason="listeners",severity="critical"}
        values: 1+0x3 0+0x20
      - series: up{job="ciqadamq-probe",instance="https://chat.example.com/health"}
        values: 0 1+0x23
      - series: probe_success{job="ciqadamq-probe",instance="https://chat.example.com/health"}
        values: _ 0+0x2 1+0x20
    promql_expr_test:
      - expr: *ever_fired
        eval_time: 6m
        exp_samples: []

  - name: logins stay refused
    interval: 15s
    input_series:
      - series: ciqadamq_auth_logins_total{instance="a",result="busy"}
        values: _x4 50+50x20
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="CiqadamqLoginsBusy"}', value: 1}

  - name: a certificate that only the probe sees expires after 5 minutes, and is renewed after 10
    interval: 15s
    input_series:
      - series: probe_ssl_earliest_cert_expiry{job="ciqadamq-probe",instance="chat.example.com:8883"}
        values: 300+0x19 stale _x19 7776600+0x10
      - series: probe_success{job="ciqadamq-probe",instance="chat.example.com:8883"}
        values: 1+0x19 0+0x19 1+0x10
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="CiqadamqProbeCertificateExpiresSoon"}', value: 1}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="CiqadamqProbeCertificateExpired"}', value: 1}
          - {labels: '{alertname="CiqadamqProbeFailed"}', value: 1}
      - expr: *firing
        eval_time: 11m
        exp_samples: []

  - name: a prober that is down fires once, and the probes of another job fire nothing
    interval: 15s
    input_series:
      - series: up{job="ciqadamq-probe",instance="chat.example.com:8883"}
        values: 0+0x20
      - series: up{job="ciqadamq-probe",instance="chat.example.com:8084"}
        values: 0+0x20
      - series: probe_success{job="shop",instance="shop.example.com"}
        values: 0+0x20
      - series: probe_ssl_earliest_cert_expiry{job="shop",instance="shop.example.com"}
        values: 200+0x20
    promql_expr_test:
      - expr: *ever_fired
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="CiqadamqProberDown"}', value: 1}

  - name: a node stops applying user changes
    interval: 15s
    input_series:
      - series: ciqadamq_users_revision{job="ciqadamq",instance="a"}
        values: 5+0x8 6+0x30
      - series: ciqadamq_users_revision{job="ciqadamq",instance="b"}
        values: 5+0x40
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="CiqadamqUsersDiffer"}', value: 1}

  - name: a series starts with a burst, and another follows
    interval: 15s
    input_series:
      - series: ciqadamq_messages_dropped_total{instance="a",reason="queue_full"}
        values: _x4 500+0x60 900+0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="CiqadamqQueuesOverflow"}', value: 1}
      - expr: *firing
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="CiqadamqQueuesOverflow"}', value: 1}

  - name: a queue drops by its own length, and later a client's queue overflows
    interval: 15s
    input_series:
      - series: ciqadamq_messages_dropped_total{instance="a",reason="queue_full"}
        values: _x4 5+5x59 400+5x60
      - series: ciqadamq_session_store_discarded_total{instance="a",holder="group",reason="declared_length"}
        values: _x4 5+5x120
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="CiqadamqQueuesOverflow"}', value: 1}
      - expr: *firing
        eval_time: 28m
        exp_samples: []

  - name: a client's queue overflows soon after a restart
    interval: 15s
    input_series:
      - series: ciqadamq_messages_dropped_total{instance="a",reason="queue_full"}
        values: 9000+0x59 0x4 20x20
      - series: ciqadamq_session_store_discarded_total{instance="a",holder="group",reason="declared_length"}
        values: 100+0x59 0x25
    promql_expr_test:
      - expr: *firing
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="CiqadamqQueuesOverflow"}', value: 1}

  - name: a gap in scraping does not report old drops again
    interval: 15s
    input_series:
      - series: ciqadamq_messages_dropped_total{instance="a",reason="queue_full"}
        values: 500+0x4 _x80 500+0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 23m
        exp_samples: []

  - name: forwards are dropped for a node that is down
    interval: 15s
    input_series:
      - series: ciqadamq_cluster_forward_dropped_total
        values: 0+5x20
      - series: ciqadamq_cluster_node_up
        values: 0+0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []

  - name: a planned stop, a short mismatch and one slow write of users
    interval: 15s
    input_series:
      - series: ciqadamq_users_resignations_total{cause="stopping"}
        values: 0+0x4 1+0x20
      - series: ciqadamq_users_differing_peers
        values: 0+0x8 1 0+0x20
      - series: ciqadamq_users_disk_delay_seconds
        values: 0.01+0x4 2+0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 2m30s
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples: []

  - name: a planned stop, an election and a short recovery of the session log
    interval: 15s
    input_series:
      - series: ciqadamq_sessions_step_downs_total{reason="stopping"}
        values: 0+0x4 1+0x20
      - series: ciqadamq_sessions_lease_held
        values: 1+0x8 0 1+0x20
      - series: ciqadamq_sessions_vote_withheld
        values: 0+0x8 1 0+0x20
      - series: ciqadamq_sessions_append_delay_seconds
        values: 0.002+0x8 0.5 0.002+0x20
      - series: ciqadamq_sessions_cluster_version
        values: 1+0x30
    promql_expr_test:
      - expr: *firing
        eval_time: 2m30s
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples: []

  - name: faults of the session log
    interval: 15s
    input_series:
      - series: ciqadamq_sessions_divergences_total
        values: 0+0x4 1+0x20
      - series: ciqadamq_sessions_identity_mismatches_total
        values: 0+0x4 1+0x20
      - series: ciqadamq_sessions_store_damage_total
        values: 0+0x4 1+0x20
      - series: ciqadamq_sessions_unreadable_messages_total
        values: 0+0x4 1+0x20
      - series: ciqadamq_sessions_vote_withheld
        values: 0+0x4 1+0x20
      - series: ciqadamq_sessions_step_downs_total{reason="slow_disk"}
        values: 0+0x4 1+0x20
      - series: ciqadamq_sessions_append_delay_seconds
        values: 0+0x4 1+0x20
      - series: ciqadamq_sessions_lease_held
        values: 1+0x4 0+0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="CiqadamqSessionsDiverged"}', value: 1}
          - {labels: '{alertname="CiqadamqSessionsMismatch"}', value: 1}
          - {labels: '{alertname="CiqadamqSessionStoreDamaged"}', value: 1}
          - {labels: '{alertname="CiqadamqMessagesUnreadable"}', value: 1}
          - {labels: '{alertname="CiqadamqSessionsVoteWithheld"}', value: 1}
          - {labels: '{alertname="CiqadamqNoLease"}', value: 1}
          - {labels: '{alertname="CiqadamqSessionsLeaderSteppedDown"}', value: 1}
          - {labels: '{alertname="CiqadamqSessionsDiskSlow"}', value: 1}

  - name: a queue has a short burst, and later stays near its share
    interval: 1m
    input_series:
      - series: ciqadamq_session_store_largest_queue_ratio{job="ciqadamq",instance="a"}
        values: 0.1+0x3 0.04+0x6 0.055+0x9
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 17m
        exp_samples:
          - {labels: '{alertname="CiqadamqQueueLarge"}', value: 1}

  - name: a Kafka ingress needs a partition on one node
    interval: 1m
    input_series:
      - series: ciqadamq_kafka_partitions{job="ciqadamq",instance="a",bridge="news"}
        values: 0+0x20
      - series: ciqadamq_kafka_partitions{job="ciqadamq",instance="b",bridge="news"}
        values: 1+0x9 0+0x10
    promql_expr_test:
      - expr: *firing
        eval_time: 12m
        exp_samples: []
      - expr: *firing
        eval_time: 17m
        exp_samples:
          - {labels: '{alertname="CiqadamqKafkaIngressIdle"}', value: 1}

  - name: faults of the user directory
    interval: 15s
    input_series:
      - series: ciqadamq_users_divergences_total
        values: 0+0x4 1+0x20
      - series: ciqadamq_users_differing_peers
        values: 0+0x4 1+0x20
      - series: ciqadamq_users_rewound_followers_total
        values: 0+0x4 1+0x20
      - series: ciqadamq_users_resignations_total{cause="slow_disk"}
        values: 0+0x4 1+0x20
      - series: ciqadamq_users_disk_delay_seconds
        values: 0.01+0x4 15+15x20
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="CiqadamqUsersDiverged"}', value: 1}
          - {labels: '{alertname="CiqadamqUsersMismatch"}', value: 1}
          - {labels: '{alertname="CiqadamqUsersForgotten"}', value: 1}
          - {labels: '{alertname="CiqadamqUsersLeaderResigned"}', value: 1}
          - {labels: '{alertname="CiqadamqUsersDiskSlow"}', value: 1}

  - name: faults that start after two minutes
    interval: 15s
    input_series:
      - series: up{job="ciqadamq"}
        values: 1+0x8 0+0x60
      - series: ciqadamq_users_writable
        values: 1+0x8 0+0x60
      - series: ciqadamq_cluster_forward_dropped_total
        values: 0+0x8 1+1x60
      - series: ciqadamq_cluster_node_up
        values: 1+0x70
      - series: ciqadamq_auth_logins_total{instance="a",result="wrong_password"}
        values: 0+0x8 1000+1000x60
      - series: ciqadamq_connections
        values: 1000+0x40 400+0x30
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="CiqadamqDown"}', value: 1}
          - {labels: '{alertname="CiqadamqUsersReadOnly"}', value: 1}
          - {labels: '{alertname="CiqadamqForwardsDropped"}', value: 1}
          - {labels: '{alertname="CiqadamqGuessing"}', value: 1}
          - {labels: '{alertname="CiqadamqClientsGone"}', value: 1}

  - name: a node and a proxy that keep crashing fire, and three restarts do not
    interval: 15s
    input_series:
      - series: up{job="ciqadamq",instance="a"}
        values: 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1
      - series: probe_success{job="ciqadamq-probe",instance="proxy"}
        values: 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="CiqadamqDown"}', value: 1}
          - {labels: '{alertname="CiqadamqProbeFailed"}', value: 1}

  - name: a Kafka ingress skips a record
    interval: 1m
    input_series:
      - series: ciqadamq_kafka_skipped_total{job="ciqadamq",instance="a",direction="ingress",bridge="in"}
        values: 0+0x5 1+0x2
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="CiqadamqKafkaRecordsSkipped"}', value: 1}

  - name: a node nears its limits of memory and open files after 10 minutes
    interval: 1m
    input_series:
      - series: ciqadamq_memory_used_bytes
        values: 500+0x10 950+0x10
      - series: ciqadamq_memory_alarm
        values: 0+0x17 1 0+0x2
      - series: ciqadamq_memory_limit_bytes
        values: 1000+0x21
      - series: ciqadamq_open_files
        values: 500+0x10 840+0x10
      - series: ciqadamq_open_files_limit
        values: 1000+0x21
      - series: ciqadamq_queues_shed_total
        values: 0+0x10 1+1x10
      - series: ciqadamq_gate_refused_total{listener="tcp",reason="memory"}
        values: 0+0x10 1+1x10
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CiqadamqMemoryHigh"}', value: 1}
          - {labels: '{alertname="CiqadamqMemoryAlarm"}', value: 1}
          - {labels: '{alertname="CiqadamqOpenFilesHigh"}', value: 1}
          - {labels: '{alertname="CiqadamqQueuesShed"}', value: 1}
          - {labels: '{alertname="CiqadamqNodeAtLimit"}', value: 1}

  - name: a full store that drops its oldest messages needs nobody
    interval: 1m
    input_series:
      - series: ciqadamq_session_store_usage_ratio{job="ciqadamq",instance="a"}
        values: 1+0x20
      - series: ciqadamq_session_store_drops_oldest{job="ciqadamq",instance="a"}
        values: 1+0x20
      - series: ciqadamq_messages_dropped_total{job="ciqadamq",instance="a",reason="queue_full"}
        values: 0+100x20
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: []

  - name: the backend misses messages on a topic, and other losses are left to the problems
    interval: 1m
    input_series:
      - series: ciqadamq_backend_lost_total{job="ciqadamq",instance="a",reason="group_ended"}
        values: _x2 500+0x18
      - series: ciqadamq_backend_lost_total{job="ciqadamq",instance="a",reason="no_subscriber"}
        values: _x10 500+0x10
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="CiqadamqBackendLosesMessages"}', value: 1}
      - expr: *firing
        eval_time: 20m
        exp_samples: []
