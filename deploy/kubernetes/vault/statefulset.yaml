apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ciqadamq
spec:
  template:
    spec:
      serviceAccountName: ciqadamq
      containers:
        - name: ciqadamq
          env:
            - {name: SECRETS_PROVIDER, value: vault}
            - {name: SECRETS_DIR, $patch: delete}
            - {name: VAULT_ADDR, value: "https://vault.vault:8200"}
            - {name: VAULT_AUTH, value: kubernetes}
            - {name: VAULT_KUBERNETES_ROLE, value: ciqadamq}
          volumeMounts:
            - {mountPath: /run/secrets/ciqadamq, $patch: delete}
            # The directory of the default `secrets.vault.kubernetes_jwt_file`.
            - {name: vault-login, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      volumes:
        - {name: secrets, $patch: delete}
        # Only the vault accepts this token, so the pods still have no access to the Kubernetes API.
        - name: vault-login
          projected:
            defaultMode: 0440
            sources:
              - serviceAccountToken: {path: token, audience: vault, expirationSeconds: 3600}
