# The alerts that wait for a day. At the interval of alerts.test.yml, promtool would take half a minute for them.
rule_files: [alerts.yml]
evaluation_interval: 5m

tests:
  - name: an upgrade that was never finished
    interval: 5m
    input_series:
      - series: ciqadamq_sessions_cluster_version
        values: 9+0x300
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 24h10m
        exp_samples:
          - {labels: '{alertname="CiqadamqUpgradeUnfinished"}', value: 1}
