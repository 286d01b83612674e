# Only the nodes may reach ports 5363 and 6003: 6003 is plain and checks only the source address, and 5363 accepts calls
# without a credential while a node older than 2.3.0 is up. The network plugin must enforce policies.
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
