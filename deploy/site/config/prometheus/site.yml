# The alerts that only this site needs. Add your own here.
groups:
  - name: site
    rules:
      # On a full disk, Prometheus drops every new sample. All other alerts then end, as if their problems had.
      - alert: SiteNotMonitored
        expr: absent(up{job="ciqadamq"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Prometheus stores nothing, probably because the disk is full; alerts that have just ended may still hold
          runbook: docs/operating/one-server.md#when-an-alert-arrives
      - alert: BackendBackupFailed
        expr: probe_success{job="backend-backup"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: the backend is down, or cannot save its database; `docker compose logs backend` has the reason
          runbook: docs/operating/one-server.md#when-an-alert-arrives
