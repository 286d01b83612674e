# AMQP is for backends, so it stays off the clients' service.
apiVersion: v1
kind: Service
metadata:
  name: ciqadamq-amqp
spec:
  selector:
    app.kubernetes.io/name: ciqadamq
  ports:
    - {name: amqp, port: 5672}
