# The pods' identity towards the vault. It has no rights in Kubernetes.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ciqadamq
automountServiceAccountToken: false
