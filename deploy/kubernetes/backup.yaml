# A backup every night, and then a prune. The two secrets are described under "Backups" in deploy/README.md.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: kula-backup
spec:
  schedule: "0 2 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 82800 # A stuck run must end before the next one is due.
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            fsGroup: 65532
            seccompProfile: {type: RuntimeDefault}
          # The image has no shell, so the step that must succeed first is an init container.
          initContainers:
            - name: create
              image: kula:0.6.0
              # The service leads to any node that is ready, so the backup goes on while one is lost.
              args: [backup, create, --to, $(STORE), --at, "https://kula-clients:7080", --certs, /certs]
              envFrom: [{secretRef: {name: kula-backup}}]
              volumeMounts: [{name: certs, mountPath: /certs, readOnly: true}]
              resources: &resources
                requests: {cpu: 100m, memory: 256Mi}
              securityContext: &confined
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
          containers:
            - name: prune
              image: kula:0.6.0
              args: [backup, prune, --from, $(STORE), --keep-last, "7", --keep-within, 14d, --at, "https://kula-clients:7080", --certs, /certs]
              envFrom: [{secretRef: {name: kula-backup}}]
              volumeMounts: [{name: certs, mountPath: /certs, readOnly: true}]
              resources: *resources
              securityContext: *confined
          volumes:
            - name: certs
              secret: {secretName: kula-backup-certs, defaultMode: 288} # 0440
