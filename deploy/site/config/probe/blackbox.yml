modules:
  # These two fail for a certificate that a device would refuse.
  https:
    prober: http
    http: {preferred_ip_protocol: ip4}
  tls:
    prober: tcp
    tcp: {preferred_ip_protocol: ip4, tls: true}
  # For a path that your own backend need not have.
  optional:
    prober: http
    http: {preferred_ip_protocol: ip4, valid_status_codes: [200, 404]}
