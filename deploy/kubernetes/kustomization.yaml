# kubectl create namespace mqtt
# kubectl -n mqtt create secret generic ciqadamq --from-literal=api-token="$(openssl rand -hex 32)" \
#   --from-literal=repl-token="$(openssl rand -hex 32)" --from-literal=pepper="$(openssl rand -hex 32)"
# kubectl -n mqtt apply -k deploy/kubernetes
#
# After a later apply, run `deploy/kubernetes/rollout.sh -n mqtt`. Running pods keep their old image and configuration until then.
#
# Create the secret yourself, to keep it out of the repository. docs/operating/kubernetes.md explains these files.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - statefulset.yaml
  - services.yaml
  - disruption.yaml
  - network.yaml
# The optional components are vault and amqp.
#components: [vault]
configMapGenerator:
  - name: ciqadamq
    files: [ciqadamq.toml]
images:
  - name: ciqadamq
    newName: registry.example/ciqadamq
    newTag: 2.9.0
