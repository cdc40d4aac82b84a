{{- $name := .Release.Name }}
{{- $labels := include "kula.labels" (list . "node") }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,39}$" $name) }}
{{- fail "the release's name must be a letter and up to 39 more letters, digits and dashes, because services and pods are named after it" }}
{{- end }}
{{- if has $name (list "y" "n" "yes" "no" "on" "off" "true" "false" "null") }}
{{- fail (printf "YAML does not read %s as a name; choose another for the release" $name) }}
{{- end }}
{{- /* The secrets of the master keys, by their settings. */}}
{{- $encryption := .Values.encryption }}
{{- $masterKeys := dict }}
{{- range $setting, $secret := dict "key" $encryption.secret "previous_key" $encryption.previousSecret }}
{{- if $secret }}{{ $_ := set $masterKeys $setting $secret }}{{ end }}
{{- end }}
{{- if and $encryption.previousSecret (not $encryption.secret) }}
{{- fail "encryption.previousSecret needs encryption.secret, the key that replaces it" }}
{{- end }}
{{- if and $encryption.convert (not $encryption.secret) }}
{{- fail "encryption.convert needs encryption.secret, the key with which volumes are encrypted" }}
{{- end }}
{{- $settings := dict }}
{{- include "kula.flatten" (list $settings "" .Values.settings) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  # `replicas` is left to the cluster, which follows size.yaml. A lower number here would stop members that hold data.
  serviceName: {{ $name }}
  # No node is ready until all founders run.
  podManagementPolicy: Parallel
  {{- if .Values.rollout.enabled }}
  # The pod of rollout.yaml restarts the nodes. Kubernetes itself would stop a pod while another is down.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  {{- else }}
  updateStrategy: {type: RollingUpdate}
  # Peers find a restarted pod only after the DNS cache, usually of 30 s, has dropped its old address.
  minReadySeconds: 45
  {{- end }}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- include "kula.podLabels" (list . "node") | nindent 8 }}
      {{- $annotations := dict "kubectl.kubernetes.io/default-container" "kula" }}
      {{- /* A cloud gives an identity only to new pods, so a change of it must change this template. */}}
      {{- with .Values.backup.identity }}
      {{- $_ := set $annotations "checksum/identity" (list . $.Values.serviceAccountAnnotations | toJson | sha256sum) }}
      {{- end }}
      annotations: {{ merge $annotations .Values.podAnnotations | toJson }}
    spec:
      {{- include "kula.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      terminationGracePeriodSeconds: 120
      {{- if .Values.racks.onePerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- $labels | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.racks.whenUneven }}
          labelSelector:
            matchLabels: {{- $labels | nindent 14 }}
      # The certificate is kept on the data volume, so that a pod can restart while the issuer is down.
      initContainers:
        - name: certificate
          {{- include "kula.request" (list . "data") | nindent 10 }}
        {{- if $encryption.convert }}
        # A volume that is new, or has the master key already, is left as it is.
        - name: encrypt
          {{- include "kula.container" . | nindent 10 }}
          args: [encrypt, --data=/data/kula, --allow-new]
          env:
            {{- range $setting, $_ := $masterKeys }}
            - {name: KULA_ENCRYPTION_{{ upper $setting }}, value: "file:/encryption/{{ $setting }}/master.key"}
            {{- end }}
            {{- with get $settings "audit.directory" }}
            - {name: KULA_AUDIT_DIRECTORY, value: {{ replace "$" "$$" . | quote }}}
            {{- end }}
          # The node's resources are reserved anyway, and the small ones would slow the copy.
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- range $setting, $_ := $masterKeys }}
            - {name: encryption-{{ $setting | replace "_" "-" }}, mountPath: /encryption/{{ $setting }}, readOnly: true}
            {{- end }}
        {{- end }}
      containers:
        - name: kula
          {{- include "kula.container" . | nindent 10 }}
          args:
            - node
            # With fewer founders, a first pod that lost its volume would found a second cluster.
            - --expect=3
            {{- range until 3 }}
            - --seed={{ $name }}-{{ . }}.{{ $name }}:7000
            {{- end }}
          env:
            - name: KULA_NODE_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: KULA_LISTEN_ADVERTISE
              value: $(KULA_NODE_NAME).{{ $name }}
            {{- if .Values.racks.byZone }}
            - name: ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - {name: KULA_NODE_RACK, value: "zone-$(ZONE)"}
            {{- end }}
            # A pod sees all cores and all memory of its machine.
            {{- range $key, $resource := dict "node.threads" "cpu" "node.memory" "memory" }}
            {{- if not (hasKey $settings $key) }}
            - name: KULA_{{ $key | replace "." "_" | upper }}
              valueFrom: {resourceFieldRef: {resource: requests.{{ $resource }}}}
            {{- end }}
            {{- end }}
            {{- $own := dict
                "cluster" .Values.clusterName
                "node.dc" .Values.datacenter
                "node.data" "/data/kula"
                "listen.address" "0.0.0.0"
                "tls.certs" "/data/certs"
                "auth.roles" true
                "join.auto_commit" false
                "autoscale.provisioner" "kubernetes"
                "autoscale.statefulset" $name
                "autoscale.size_file" "/size/nodes" }}
            {{- range $setting, $_ := $masterKeys }}
            {{- $_ := set $own (print "encryption." $setting) (printf "file:/encryption/%s/master.key" $setting) }}
            {{- end }}
            {{- if $encryption.allowPlain }}{{ $_ := set $own "encryption.allow_plain" true }}{{ end }}
            {{- if (.Values.audit | default dict).stdout }}{{ $_ := set $own "audit.stdout" true }}{{ end }}
            {{- $taken := list "node.name" "listen.advertise" "listen.peer" "listen.http" "listen.cql" "join.seeds" "join.expect" "autoscale.min_nodes" "autoscale.max_nodes" }}
            {{- range $key, $_ := $settings }}
            {{- if or (hasKey $own $key) (has $key $taken) (and $.Values.racks.byZone (eq $key "node.rack")) }}
            {{- fail (printf "settings: the chart sets %s itself" $key) }}
            {{- end }}
            {{- end }}
            {{- range $values := list $own $settings }}
            {{- range $key, $value := $values }}
            - name: KULA_{{ $key | replace "." "_" | upper }}
              {{- /* toJson keeps large numbers out of exponent form, and $$ keeps Kubernetes from expanding $(..). */}}
              value: {{ kindIs "string" $value | ternary $value (toJson $value) | replace "$" "$$" | quote }}
            {{- end }}
            {{- end }}
            {{- include "kula.extraEnv" . | indent 12 }}
          ports:
            - {name: peer, containerPort: 7000}
            - {name: https, containerPort: 7080}
            - {name: cql, containerPort: 9042}
          # A node that cannot serve, or does not count as a replica, leaves the clients' service and holds up evictions.
          readinessProbe:
            httpGet: {scheme: HTTPS, port: https, path: {{ .Values.readinessPath | default "/healthz/replica" | quote }}}
            periodSeconds: 2
            timeoutSeconds: 2
          # The port answers while a long commit log is replayed, so no startup probe is needed.
          livenessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /healthz/live}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle:
            # The pod leaves its service first. SIGTERM then lets the node finish its requests; it stays a member.
            preStop:
              sleep: {seconds: 5}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: size, mountPath: /size, readOnly: true}
            {{- range $setting, $_ := $masterKeys }}
            - {name: encryption-{{ $setting | replace "_" "-" }}, mountPath: /encryption/{{ $setting }}, readOnly: true}
            {{- end }}
            {{- include "kula.items" .Values.extraVolumeMounts | indent 12 }}
        - name: renewal
          {{- include "kula.request" (list . "data" "--renew") | nindent 10 }}
      volumes:
        {{- include "kula.caVolume" . | nindent 8 }}
        - name: size
          configMap: {name: {{ $name }}-size}
        {{- range $setting, $secret := $masterKeys }}
        - name: encryption-{{ $setting | replace "_" "-" }}
          secret:
            secretName: {{ quote $secret }}
            items: [{key: master.key, path: master.key}]
            defaultMode: 288 # 0440
        {{- end }}
        {{- include "kula.items" .Values.extraVolumes | indent 8 }}
  volumeClaimTemplates:
    # The API server adds these two fields, and a tool that compares the list as a whole would see a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.storage.size }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
