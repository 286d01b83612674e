global:
  scrape_interval: 15s
  evaluation_interval: 15s

# Replace alerts.yml with that of each new release.
rule_files: [alerts.yml, site.yml]

alerting:
  alertmanagers:
    - static_configs:
        - targets: [alertmanager:9093]

scrape_configs:
  - job_name: ciqadamq
    authorization: {credentials_file: /run/secrets/api-token}
    static_configs:
      - targets: [broker:8090]

  # The probe calls the public name, as a device does. So it also tests the DNS, the published ports and the certificate.
  - job_name: ciqadamq-probe
    metrics_path: /probe
    static_configs:
      - targets: [https://chat.example.com/health]
        labels: {module: https}
      - targets: [chat.example.com:8883, chat.example.com:8084]
        labels: {module: tls}
    relabel_configs: &through-the-probe
      - {source_labels: [module], target_label: __param_module}
      - {source_labels: [__address__], target_label: __param_target}
      - {source_labels: [__address__], target_label: instance}
      - {target_label: __address__, replacement: "probe:9115"}

  - job_name: backend-backup
    metrics_path: /probe
    static_configs:
      - targets: [http://backend:3000/health/backup]
        labels: {module: optional}
    relabel_configs: *through-the-probe
