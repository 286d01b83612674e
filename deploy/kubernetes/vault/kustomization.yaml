# Reads the secrets from Vault or OpenBao with the Kubernetes login, instead of from a mounted Secret. Set VAULT_ADDR in
# statefulset.yaml here, and list this directory under `components` in ../kustomization.yaml.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - account.yaml
patches:
  - path: statefulset.yaml
