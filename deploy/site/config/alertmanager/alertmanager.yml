route:
  receiver: team
  group_by: [alertname, kind, reason]
  group_wait: 10s
  group_interval: 1m
  repeat_interval: 4h

# Nobody gets an alert until you add a destination to the end of this file, such as one of these:
#
#    webhook_configs:
#      - url: https://example.com/alerts
#
#    email_configs:
#      - to: team@example.com
#        from: alerts@example.com
#        smarthost: mail.example.com:587
#        auth_username: alerts@example.com
#        auth_password: PASSWORD
receivers:
  - name: team
