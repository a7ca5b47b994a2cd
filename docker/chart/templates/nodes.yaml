{{- $name := include "synapsedb.name" . }}
{{- /* YAML reads a bare off as false. */}}
{{- $quorum := .Values.endpoint.quorum | default "off" }}
{{- $maxNodes := include "synapsedb.maxNodes" . }}
{{- $connections := (.Values.postgres.parameters).max_connections | default 100 }}
{{- range $cell := include "synapsedb.cells" . | fromJsonArray }}
{{- with $ }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $cell.set }}
  labels: {{- include "synapsedb.labels" . | nindent 4 }}
spec:
  replicas: {{ $cell.nodes }}
  serviceName: {{ $cell.set }}-nodes
  # At the first start no node is ready before all have met.
  podManagementPolicy: Parallel
  # With Parallel, a rolling update takes a pod without a look at the lower ones. So restart.yaml replaces the pods.
  updateStrategy: { type: OnDelete }
  minReadySeconds: 10
  selector:
    matchLabels: {{- $cell.selector | nindent 6 }}
  template:
    metadata:
      labels: {{- $cell.selector | nindent 8 }}
      {{- $ours := dict "kubectl.kubernetes.io/default-container" "synapsed" "prometheus.io/scrape" "true" "prometheus.io/port" "7403" }}
      annotations: {{- merge (dict) .Values.podAnnotations $ours | toYaml | nindent 8 }}
    spec:
      {{- include "synapsedb.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 120
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "topology.kubernetes.io/region" "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels: {{- $cell.selector | nindent 20 }}
            {{- end }}
        {{- end }}
      containers:
        - name: postgres
          image: {{ quote .Values.postgres.image }}
          args:
            - postgres
            - --wal_level=logical
            - --track_commit_timestamp=on
            - --max_replication_slots=20
            - --hba_file=/etc/hba/pg_hba.conf
            {{- if and .Values.endpoint.enabled (ne $quorum "off") }}
            - --synchronous_commit=local
            - --synchronous_standby_names="synapsed capture"
            {{- end }}
            {{- if .Values.cells }}
            - --max_prepared_transactions={{ int $connections }}
            {{- end }}
            {{- range $key, $value := .Values.postgres.parameters }}
            - {{ printf "--%s=%s" $key (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
            {{- end }}
          env:
            - { name: PGDATA, value: /var/lib/postgresql/node }
            - { name: POSTGRES_DB, value: {{ quote .Values.database }} }
            - { name: POSTGRES_INITDB_ARGS, value: --data-checksums }
            - { name: POSTGRES_PASSWORD_FILE, value: /etc/postgres/password }
          ports:
            {{- /* The Service finds its port 5432 by this name, and so only in main. */}}
            - { name: {{ eq $cell.name "main" | ternary "postgres" "cell-postgres" }}, containerPort: 5432 }
          {{- if .Values.endpoint.enabled }}
          # A daemon that stops hands the writes over, and needs its server for that.
          lifecycle:
            preStop:
              exec: { command: [sleep, "15"] }
          {{- end }}
          # No liveness probe: it would kill a server that recovers or is busy. A server that dies ends its container.
          readinessProbe:
            exec: { command: [pg_isready, --host=127.0.0.1, --username=postgres] }
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{ toJson .Values.postgres.resources }}
          {{- include "synapsedb.container" . | nindent 10 }}
          volumeMounts:
            - { name: postgres, mountPath: /var/lib/postgresql }
            - { name: socket, mountPath: /var/run/postgresql }
            - { name: hba, mountPath: /etc/hba, readOnly: true }
            - { name: password, mountPath: /etc/postgres, readOnly: true }
            - { name: shm, mountPath: /dev/shm }
            - { name: tmp, mountPath: /tmp }
        - name: synapsed
          image: {{ include "synapsedb.image" . }}
          env:
            - name: INDEX
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
            - { name: SYNAPSE_NODE, value: {{ $cell.prefix }}$(INDEX) }
            - { name: SYNAPSE_CLUSTER, value: {{ quote .Release.Name }} }
            - { name: SYNAPSE_ADVERTISE, value: "{{ $cell.set }}-$(INDEX).{{ $cell.set }}-nodes:7401" }
            {{- if eq $cell.name "main" }}
            - { name: SYNAPSE_NODES, value: "{{ range until (int .Values.nodes) }}{{ $name }}-{{ . }}.{{ $name }}-nodes:7401 {{ end }}" }
            {{- else }}
            - { name: SYNAPSE_CELL, value: {{ quote $cell.name }} }
            {{- /* A cluster begins with main alone, and the others join it. With one pod here, `nodes` restarts only main. */}}
            - { name: SYNAPSE_NODES, value: "{{ $name }}-0.{{ $name }}-nodes:7401" }
            {{- end }}
            {{- with .Values.regionLabel }}
            - name: SYNAPSE_REGION
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['{{ . }}']" }
            {{- end }}
            - { name: SYNAPSE_CA_DIR, value: /authority }
            - name: SYNAPSE_JOIN_TOKEN
              valueFrom:
                secretKeyRef: { name: {{ $name }}-join, key: token, optional: true }
            - { name: SYNAPSE_DATABASE, value: {{ quote .Values.database }} }
            - { name: SYNAPSE_STORE, value: {{ quote .Values.backup.store }} }
            {{- /* The CronJobs take them. */}}
            - { name: SYNAPSE_BACKUP_EVERY, value: never }
            - { name: SYNAPSE_WRITERS, value: {{ include "synapsedb.writers" . }} }
            {{- if .Values.endpoint.enabled }}
            - { name: SYNAPSE_CERTIFICATE_NAMES, value: {{ include "synapsedb.certificateNames" . | quote }} }
            {{- end }}
            - name: SYNAPSE_EXTRA_CONFIG
              value: |
                [replication]
                journal-limit = {{ quote .Values.synapsed.journalLimit }}
                memory-limit = {{ quote .Values.synapsed.memoryLimit }}
                exclude = {{ toJson .Values.synapsed.exclude }}
                {{- /* The daemon's default is left out, so that older releases keep their pods. */}}
                {{- if ne $maxNodes "16" }}
                max-nodes = {{ $maxNodes }}
                {{- end }}
                {{- if .Values.endpoint.enabled }}
                [endpoint]
                listen = "0.0.0.0:5000"
                read-listen = "0.0.0.0:5001"
                superusers = true
                quorum = {{ quote $quorum }}
                pool-size = {{ int .Values.endpoint.poolSize }}
                {{- end }}
          {{- include "synapsedb.credentials" . | nindent 10 }}
          ports:
            - { name: link, containerPort: 7401 }
            - { name: metrics, containerPort: 7403 }
            {{- if .Values.endpoint.enabled }}
            - { name: writer, containerPort: 5000 }
            - { name: reader, containerPort: 5001 }
            {{- end }}
          # The daemon starts after its server, which may recover for an hour.
          startupProbe:
            exec: { command: [synapsectl, health, --live] }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 720
          livenessProbe:
            exec: { command: [synapsectl, health, --live] }
            timeoutSeconds: 5
            failureThreshold: 6
          # Not /readyz: one dead peer would take every node out of the Service.
          readinessProbe:
            exec: { command: [synapsectl, health] }
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{ toJson .Values.synapsed.resources }}
          {{- include "synapsedb.container" . | nindent 10 }}
          volumeMounts:
            - { name: synapsed, mountPath: /var/lib/synapse }
            - { name: socket, mountPath: /var/run/postgresql }
            - { name: config, mountPath: /etc/synapse }
            - { name: authority, mountPath: /authority, readOnly: true }
            {{- if .Values.backup.existingClaim }}
            - { name: archive, mountPath: /archive }
            {{- end }}
      volumes:
        - { name: socket, emptyDir: {} }
        - { name: config, emptyDir: {} }
        - { name: tmp, emptyDir: {} }
        - { name: shm, emptyDir: { medium: Memory } }
        - { name: hba, configMap: { name: {{ $name }} } }
        - {{ include "synapsedb.passwordVolume" . | indent 10 | trim }}
        - name: authority
          secret:
            secretName: {{ include "synapsedb.secret" . }}
            items: [{ key: ca.crt, path: ca.crt }, { key: ca.key, path: ca.key }]
        {{- with .Values.backup.existingClaim }}
        - { name: archive, persistentVolumeClaim: { claimName: {{ quote . }} } }
        {{- end }}
  volumeClaimTemplates:
    {{- range list "postgres" "synapsed" }}
    - metadata: { name: {{ . }} }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ (get $.Values .).storage }} } }
        {{- with $.Values.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
    {{- end }}
{{- end }}
{{- end }}
