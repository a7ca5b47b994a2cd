{{- $backup := .Values.backup }}
{{- if ne (hasPrefix "/" $backup.store) (not (empty $backup.existingClaim)) }}
{{- fail "backup.existingClaim and a backup.store below /archive go together" }}
{{- end }}
{{- if $backup.store }}
{{- range $cell := include "synapsedb.cells" . | fromJsonArray }}
{{- range $index := until (int $cell.nodes) }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $cell.set }}-backup-{{ $index }}
  labels: {{- include "synapsedb.labels" $ | nindent 4 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 21600
  jobTemplate:
    spec:
      # The next attempt resumes a backup.
      backoffLimit: 3
      activeDeadlineSeconds: 82800
      template:
        metadata:
          labels: {{- include "synapsedb.labels" $ | nindent 12 }}
        spec:
          {{- include "synapsedb.pod" $ | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              image: {{ include "synapsedb.image" $ }}
              {{- /* Backticks, because $(…) is how Kubernetes names a variable. */}}
              args:
                - sh
                - -ec
                - |
                  export PGPASSWORD="`cat /etc/postgres/password`"
                  wal-archive base --dsn 'host={{ $cell.set }}-{{ $index }}.{{ $cell.set }}-nodes user=postgres dbname=postgres'
                  wal-archive prune --keep-window {{ $backup.keepWindow }} --confirm
              env:
                - { name: SYNAPSE_STORE, value: {{ replace "{node}" (printf "%s%d" $cell.prefix $index) $backup.store | quote }} }
              {{- include "synapsedb.credentials" $ | nindent 14 }}
              resources: {{ toJson $.Values.synapsed.resources }}
              {{- include "synapsedb.container" $ | nindent 14 }}
              volumeMounts:
                - { name: password, mountPath: /etc/postgres, readOnly: true }
                {{- if $backup.existingClaim }}
                - { name: archive, mountPath: /archive }
                {{- end }}
          volumes:
            - {{ include "synapsedb.passwordVolume" $ | indent 14 | trim }}
            {{- with $backup.existingClaim }}
            - { name: archive, persistentVolumeClaim: { claimName: {{ quote . }} } }
            {{- end }}
{{- end }}
{{- end }}
{{- end }}
