{{- /* The hooks of an upgrade. Their account exists only while they run. */}}
{{- $name := printf "%s-restart" (include "synapsedb.name" .) }}
{{- $sets := list }}
{{- $pods := list }}
{{- range $cell := include "synapsedb.cells" . | fromJsonArray }}
  {{- $sets = append $sets $cell.set }}
  {{- range until (int $cell.nodes) }}
    {{- $pods = append $pods (printf "%s-%d" $cell.set .) }}
  {{- end }}
{{- end }}
{{- define "synapsedb.hookRights" -}}
labels: {{- include "synapsedb.labels" . | nindent 2 }}
annotations:
  helm.sh/hook: pre-upgrade,pre-rollback,post-upgrade,post-rollback
  helm.sh/hook-weight: "-1"
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  {{- include "synapsedb.hookRights" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  {{- include "synapsedb.hookRights" . | nindent 2 }}
rules:
  - { apiGroups: [apps], resources: [statefulsets], verbs: [get, patch], resourceNames: {{ toJson $sets }} }
  - { apiGroups: [""], resources: [pods], verbs: [list] }
  - { apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $pods }} }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  {{- include "synapsedb.hookRights" . | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects: [{ kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }} }]
{{- $own := dict "serviceAccountName" $name "automountServiceAccountToken" true }}
{{- range $task, $when := dict "hold" "pre" "restart" "post" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "synapsedb.name" $ }}-{{ $task }}
  labels: {{- include "synapsedb.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $when }}-upgrade,{{ $when }}-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  template:
    metadata:
      labels: {{- include "synapsedb.labels" $ | nindent 8 }}
    spec:
      {{- mergeOverwrite (include "synapsedb.pod" $ | fromYaml) $own | toYaml | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: {{ $task }}
          image: {{ quote $.Values.postgres.image }}
          command:
            - perl
            - -e
            - |
              {{- $.Files.Get "restart.pl" | nindent 14 }}
          args: {{ prepend $sets $task | toJson }}
          resources: {{ toJson $.Values.synapsed.resources }}
          {{- include "synapsedb.container" $ | nindent 10 }}
{{- end }}
