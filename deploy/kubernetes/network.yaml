# Only the nodes may reach ports 5363 and 6003: 6003 is plain and checks only the source address.
# The network plugin must enforce policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ciqadamq
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: ciqadamq
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: mqtt}
        - {port: websocket}
        # For the nodes, backends, Prometheus and probes. The API requires a token. Narrow this to your namespaces.
        - {port: api}
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: ciqadamq
      ports:
        - {port: grpc}
        - {port: raft}
