# Opens the AMQP port to all pods. Narrow this to the namespaces of your backends.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ciqadamq-amqp
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: ciqadamq
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector: {}
      ports:
        - {port: 5672}
