# Offers AMQP to backends in the cluster. Enable this component in ../kustomization.yaml, and the section [rabbitmq] in
# ../ciqadamq.toml.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - service.yaml
  - network.yaml
