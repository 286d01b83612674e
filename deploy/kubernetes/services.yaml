# Publishes the pods' names before they are ready, because they need each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: ciqadamq-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ciqadamq
  ports:
    - {name: api, port: 8090}
    - {name: grpc, port: 5363}
    - {name: raft, port: 6003}
---
# The service for clients. Its ports are not encrypted, so it has no address outside the cluster.
apiVersion: v1
kind: Service
metadata:
  name: ciqadamq
spec:
  selector:
    app.kubernetes.io/name: ciqadamq
  ports:
    - {name: mqtt, port: 1883, targetPort: mqtt}
    - {name: websocket, port: 8083, targetPort: websocket}
---
# The API, for backends in the cluster.
apiVersion: v1
kind: Service
metadata:
  name: ciqadamq-api
spec:
  selector:
    app.kubernetes.io/name: ciqadamq
  ports:
    - {name: api, port: 8090, targetPort: api}
