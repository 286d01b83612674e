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

  - name: two nodes report problems, of which one has ended and one has an alert of its own
    interval: 15s
    input_series:
      - series: ciqadamq_problems{job="ciqadamq",instance="a",kind="denied_publishes",severity="critical"}
        values: 1+0x20
      - series: ciqadamq_problems{job="ciqadamq",instance="b",kind="denied_publishes",severity="critical"}
        values: 1+0x20
      - series: ciqadamq_problems{job="ciqadamq",instance="a",kind="different_settings",severity="warning"}
        values: 1+0x20
      - series: ciqadamq_problems{job="ciqadamq",instance="a",kind="node",severity="warning"}
        values: 1+0x3 0+0x17
      - series: ciqadamq_problems{job="ciqadamq",instance="a",kind="no_consumer",severity="critical"}
        values: 1+0x20
    promql_expr_test:
      - expr: count by (alertname, kind, severity) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="CiqadamqCriticalProblem",kind="denied_publishes",severity="critical"}', value: 1}
          - {labels: '{alertname="CiqadamqProblem",kind="different_settings",severity="warning"}', value: 1}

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
      - series: ciqadamq_auth_logins_total{instance="a",result="busy"}
        values: _x4 50+0x80
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="CiqadamqQueuesOverflow"}', value: 1}
          - {labels: '{alertname="CiqadamqLoginsBusy"}', value: 1}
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

  - name: a node serves without the routing table
    interval: 15s
    input_series:
      - series: ciqadamq_cluster_routes_works{instance="a"}
        values: 0+0x40
      - series: ciqadamq_cluster_routes_degraded{instance="a"}
        values: 1+0x40
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="CiqadamqRoutesDegraded"}', value: 1}

  - name: a planned stop, a short recovery and one slow write of users
    interval: 15s
    input_series:
      - series: ciqadamq_users_resignations_total{cause="stopping"}
        values: 0+0x4 1+0x20
      - series: ciqadamq_users_abstains
        values: 0+0x8 1 1 0+0x20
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
      - series: ciqadamq_clock_skew_seconds
        values: 0.2+0x30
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
      - series: ciqadamq_clock_skew_seconds
        values: 0+0x4 -86400+0x20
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
          - {labels: '{alertname="CiqadamqClockWrong"}', value: 1}

  - name: the store fills, and alerts once for all nodes
    interval: 1m
    input_series:
      - series: ciqadamq_session_store_usage_ratio{job="ciqadamq",instance="a"}
        values: 0.7+0x4 0.71+0x4 0.3+0x4
      - series: ciqadamq_session_store_usage_ratio{job="ciqadamq",instance="b"}
        values: 0.7+0x4 0.71+0x4 0.3+0x4
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="CiqadamqSessionStoreFilling"}', value: 1}
      - expr: *firing
        eval_time: 11m
        exp_samples: []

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

  - name: the backend's queues near their share
    interval: 1m
    input_series:
      - series: ciqadamq_session_store_backend_ratio{job="ciqadamq",instance="a"}
        values: 0.3+0x3 0.4+0x3
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="CiqadamqBackendBehind"}', value: 1}

  - name: a dead group is named four minutes after its first message, and a delaying or polled queue never
    interval: 1m
    input_series:
      - series: ciqadamq_backend_queue_messages{job="ciqadamq",instance="a",kind="group",name="workers/chatsync"}
        values: 1+0x20
      - series: ciqadamq_backend_queue_oldest_seconds{job="ciqadamq",instance="a",kind="group",name="workers/chatsync"}
        values: 0+60x20
      - series: ciqadamq_backend_queue_consumers{job="ciqadamq",instance="a",kind="group",name="workers/chatsync"}
        values: 0+0x20
      - series: ciqadamq_backend_queue_needs_consumer{job="ciqadamq",instance="a",kind="group",name="workers/chatsync"}
        values: 1+0x20
      - series: ciqadamq_backend_queue_messages{job="ciqadamq",instance="b",kind="group",name="workers/chatsync"}
        values: 1+0x20
      - series: ciqadamq_backend_queue_oldest_seconds{job="ciqadamq",instance="b",kind="group",name="workers/chatsync"}
        values: 0+60x20
      - series: ciqadamq_backend_queue_consumers{job="ciqadamq",instance="b",kind="group",name="workers/chatsync"}
        values: 0+0x20
      - series: ciqadamq_backend_queue_needs_consumer{job="ciqadamq",instance="b",kind="group",name="workers/chatsync"}
        values: 1+0x20
      - series: ciqadamq_backend_queue_messages{job="ciqadamq",instance="a",kind="queue",name="delay"}
        values: 9+0x20
      - series: ciqadamq_backend_queue_oldest_seconds{job="ciqadamq",instance="a",kind="queue",name="delay"}
        values: 0+60x20
      - series: ciqadamq_backend_queue_consumers{job="ciqadamq",instance="a",kind="queue",name="delay"}
        values: 0+0x20
      - series: ciqadamq_backend_queue_needs_consumer{job="ciqadamq",instance="a",kind="queue",name="delay"}
        values: 0+0x20
      - series: ciqadamq_backend_queue_messages{job="ciqadamq",instance="a",kind="queue",name="polled"}
        values: 9+0x20
      - series: ciqadamq_backend_queue_oldest_seconds{job="ciqadamq",instance="a",kind="queue",name="polled"}
        values: 20+0x20
      - series: ciqadamq_backend_queue_consumers{job="ciqadamq",instance="a",kind="queue",name="polled"}
        values: 0+0x20
      - series: ciqadamq_backend_queue_needs_consumer{job="ciqadamq",instance="a",kind="queue",name="polled"}
        values: 1+0x20
    alert_rule_test:
      - alertname: CiqadamqBacklogWithoutConsumer
        eval_time: 4m
        exp_alerts:
          - exp_labels: {job: ciqadamq, kind: group, name: workers/chatsync, severity: critical}
            exp_annotations:
              summary: the group workers/chatsync has no consumer, and 1 messages wait
              runbook: docs/operating/recover.md#no_consumer
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CiqadamqBacklogWithoutConsumer"}', value: 1}

  - name: the consumers of one queue fall behind, and those of another catch up
    interval: 1m
    input_series:
      - series: ciqadamq_backend_queue_messages{job="ciqadamq",instance="a",kind="queue",name="behind"}
        values: 9+9x20
      - series: ciqadamq_backend_queue_oldest_seconds{job="ciqadamq",instance="a",kind="queue",name="behind"}
        values: 0+60x20
      - series: ciqadamq_backend_queue_consumers{job="ciqadamq",instance="a",kind="queue",name="behind"}
        values: 2+0x20
      - series: ciqadamq_backend_queue_needs_consumer{job="ciqadamq",instance="a",kind="queue",name="behind"}
        values: 1+0x20
      - series: ciqadamq_backend_queue_messages{job="ciqadamq",instance="a",kind="queue",name="recovering"}
        values: 900-9x20
      - series: ciqadamq_backend_queue_oldest_seconds{job="ciqadamq",instance="a",kind="queue",name="recovering"}
        values: 3000-60x20
      - series: ciqadamq_backend_queue_consumers{job="ciqadamq",instance="a",kind="queue",name="recovering"}
        values: 2+0x20
      - series: ciqadamq_backend_queue_needs_consumer{job="ciqadamq",instance="a",kind="queue",name="recovering"}
        values: 1+0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertstate="firing"}
        eval_time: 12m
        exp_samples:
          - labels: ALERTS{alertname="CiqadamqBacklogGettingOlder",alertstate="firing",job="ciqadamq",kind="queue",name="behind",severity="warning"}
            value: 1

  - name: alerts precede the first refusal, which has its own
    interval: 1m
    input_series:
      - series: ciqadamq_backend_queue_limit_ratio{job="ciqadamq",instance="a",kind="queue",name="orders"}
        values: 0.5 0.5 0.8+0x2 0+0x9
      - series: ciqadamq_amqp_objects_ratio{job="ciqadamq",instance="a",limit="queues"}
        values: 0.6 0.6 0.7+0x2 0.1+0x9
      - series: ciqadamq_session_store_users_near_limit{job="ciqadamq",instance="a",limit="input_quota"}
        values: 0 0 1+0x2 0+0x9
      - series: ciqadamq_session_store_limit_reached_total{job="ciqadamq",instance="a",holder="user",reason="input_quota"}
        values: _x4 7+0x10
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="CiqadamqAmqpObjectsNearLimit"}', value: 1}
          - {labels: '{alertname="CiqadamqQueueNearLimit"}', value: 1}
          - {labels: '{alertname="CiqadamqUserNearLimit"}', value: 1}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="CiqadamqUserRefused"}', value: 1}
      - expr: *firing
        eval_time: 12m
        exp_samples: []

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
      - series: ciqadamq_users_abstains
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
          - {labels: '{alertname="CiqadamqUsersAbstaining"}', value: 1}
          - {labels: '{alertname="CiqadamqUsersForgotten"}', value: 1}
          - {labels: '{alertname="CiqadamqUsersLeaderResigned"}', value: 1}
          - {labels: '{alertname="CiqadamqUsersDiskSlow"}', value: 1}

  - name: faults that start after two minutes
    interval: 15s
    input_series:
      - series: up{job="ciqadamq"}
        values: 1+0x8 0+0x60
      - series: ciqadamq_cluster_routes_works
        values: 1+0x8 0+0x60
      - series: ciqadamq_users_writable
        values: 1+0x8 0+0x60
      - series: ciqadamq_session_store_writable
        values: 1+0x8 0+0x60
      - series: ciqadamq_cluster_node_reached
        values: 1+0x8 0+0x60
      - series: ciqadamq_session_store_refused_total
        values: 0+0x8 1+1x60
      - series: ciqadamq_cluster_forward_dropped_total
        values: 0+0x8 1+1x60
      - series: ciqadamq_cluster_node_up
        values: 1+0x70
      - series: ciqadamq_secrets_renewal_failed
        values: 0+0x8 1+0x60
      - series: ciqadamq_secrets_stale
        values: 0+0x8 1+0x60
      - series: ciqadamq_auth_logins_total{instance="a",result="wrong_password"}
        values: 0+0x8 1000+1000x60
      - series: ciqadamq_config_reload_failed{instance="a"}
        values: 0+0x8 1+0x60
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
          - {labels: '{alertname="CiqadamqLetsNobodyIn"}', value: 1}
          - {labels: '{alertname="CiqadamqUsersReadOnly"}', value: 1}
          - {labels: '{alertname="CiqadamqSessionStoreReadOnly"}', value: 1}
          - {labels: '{alertname="CiqadamqMessagesDoNotPass"}', value: 1}
          - {labels: '{alertname="CiqadamqMessagesRefused"}', value: 1}
          - {labels: '{alertname="CiqadamqForwardsDropped"}', value: 1}
          - {labels: '{alertname="CiqadamqSecretsStale"}', value: 1}
          - {labels: '{alertname="CiqadamqVaultTokenNotRenewed"}', value: 1}
          - {labels: '{alertname="CiqadamqReloadFailed"}', value: 1}
          - {labels: '{alertname="CiqadamqGuessing"}', value: 1}
          - {labels: '{alertname="CiqadamqClientsGone"}', value: 1}

  - name: a Kafka egress fails on two nodes in turn, and an ingress fails once and later skips a record
    interval: 1m
    input_series:
      - series: ciqadamq_kafka_errors_total{job="ciqadamq",instance="a",direction="egress",bridge="out"}
        values: 0 1 1 2 2 3 3 4 4
      - series: ciqadamq_kafka_errors_total{job="ciqadamq",instance="b",direction="egress",bridge="out"}
        values: 0 0 1 1 2 2 3 3 4
      - series: ciqadamq_kafka_errors_total{job="ciqadamq",instance="a",direction="ingress",bridge="in"}
        values: 0 5+0x7
      - series: ciqadamq_kafka_skipped_total{job="ciqadamq",instance="a",direction="ingress",bridge="in"}
        values: 0+0x5 1+0x2
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="CiqadamqKafkaBridgeFailing"}', value: 1}
          - {labels: '{alertname="CiqadamqKafkaRecordsSkipped"}', value: 1}

  - name: a certificate of 90 days enters its last 14 after 10 minutes
    interval: 15s
    input_series:
      - series: ciqadamq_certificate_start_timestamp_seconds{key="mqtt.tls_cert"}
        values: -6565800+0x80
      - series: ciqadamq_certificate_expiry_timestamp_seconds{key="mqtt.tls_cert"}
        values: 1210200+0x80
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="CiqadamqCertificateExpiresSoon"}', value: 1}

  - name: a certificate of 40 minutes ends after 20, and its renewal is refused after 12
    interval: 15s
    input_series:
      - series: ciqadamq_certificate_start_timestamp_seconds{key="api.tls_cert"}
        values: -1200+0x100
      - series: ciqadamq_certificate_expiry_timestamp_seconds{key="api.tls_cert"}
        values: 1200+0x100
      - series: ciqadamq_certificate_reload_failed{key="api.tls_cert"}
        values: 0+0x48 1+0x52
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="CiqadamqCertificateExpiresSoon"}', value: 1}
      - expr: *firing
        eval_time: 21m
        exp_samples:
          - {labels: '{alertname="CiqadamqCertificateExpired"}', value: 1}
          - {labels: '{alertname="CiqadamqCertificateNotRenewed"}', value: 1}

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

  - name: a parked letter and a full store that drops its oldest messages need nobody
    interval: 1m
    input_series:
      - series: ciqadamq_backend_queue_messages{job="ciqadamq",instance="a",kind="queue",name="parked"}
        values: 1+0x20
      - series: ciqadamq_backend_queue_oldest_seconds{job="ciqadamq",instance="a",kind="queue",name="parked"}
        values: 0+60x20
      - series: ciqadamq_backend_queue_consumers{job="ciqadamq",instance="a",kind="queue",name="parked"}
        values: 0+0x20
      - series: ciqadamq_backend_queue_needs_consumer{job="ciqadamq",instance="a",kind="queue",name="parked"}
        values: 0+0x20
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

  - name: a short group has no worker, another has one at QoS 0, and a login is refused once
    interval: 1m
    input_series:
      - series: ciqadamq_backend_queue_messages{job="ciqadamq",instance="a",kind="group",name="latest/chatsync"}
        values: 100+0x9 0+0x10
      - series: ciqadamq_backend_queue_oldest_seconds{job="ciqadamq",instance="a",kind="group",name="latest/chatsync"}
        values: 1+0x20
      - series: ciqadamq_backend_queue_consumers{job="ciqadamq",instance="a",kind="group",name="latest/chatsync"}
        values: 0+0x20
      - series: ciqadamq_backend_queue_needs_consumer{job="ciqadamq",instance="a",kind="group",name="latest/chatsync"}
        values: 1+0x20
      - series: ciqadamq_backend_queue_qos_0_members{job="ciqadamq",instance="a",kind="group",name="workers/chatsync"}
        values: 1+0x9 0+0x10
      - series: ciqadamq_auth_too_many_sessions_total{job="ciqadamq",instance="a"}
        values: 0+0x5 1+0x14
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="CiqadamqBacklogWithoutConsumer"}', value: 1}
          - {labels: '{alertname="CiqadamqMemberAtQos0"}', value: 1}
          - {labels: '{alertname="CiqadamqTooManySessions"}', value: 1}
      - expr: *firing
        eval_time: 15m
        exp_samples: []

  - name: a message fails and is then parked, while keys do not last
    interval: 1m
    input_series:
      - series: ciqadamq_backend_queue_failing{job="ciqadamq",instance="a",kind="group",name="workers/chatsync"}
        values: 1+0x14 0+0x5
      - series: ciqadamq_backend_queue_parked{job="ciqadamq",instance="a",kind="group",name="workers/chatsync"}
        values: 0+0x14 1+0x5
      - series: ciqadamq_idempotency_key_seconds{job="ciqadamq",instance="a"}
        values: 100+0x14 86400+0x5
    promql_expr_test:
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="CiqadamqMessagesFailing"}', value: 1}
          - {labels: '{alertname="CiqadamqIdempotencyKeysShort"}', value: 1}
      - expr: *firing
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="CiqadamqMessagesParked"}', value: 1}

  - name: a worker hangs, and then its group ends
    interval: 1m
    input_series:
      - series: ciqadamq_backend_queue_unacknowledged_seconds{job="ciqadamq",instance="a",kind="group",name="workers/chatsync"}
        values: 0+60x9 0+0x10
      - series: ciqadamq_backend_lost_total{job="ciqadamq",instance="a",reason="group_ended"}
        values: _x10 500+0x10
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="CiqadamqConsumerHangs"}', value: 1}
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="CiqadamqBackendLosesMessages"}', value: 1}
      - expr: *firing
        eval_time: 20m
        exp_samples: []
