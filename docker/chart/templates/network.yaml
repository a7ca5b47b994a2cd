{{- $policy := include "synapsedb.networkPolicy" . | fromJson }}
{{- if $policy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "synapsedb.name" . }}
  labels: {{- include "synapsedb.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "synapsedb.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The nodes of all cells, and the CronJobs that take backups.
    - from:
        - podSelector:
            matchLabels: {{- include "synapsedb.labels" . | nindent 14 }}
      ports: [{ port: 5432 }, { port: 7401 }]
    # Applications. An endpoint beside one of them needs the links.
    - ports:
        - port: 7401
        {{- if .Values.endpoint.enabled }}
        - port: 5000
        - port: 5001
        {{- end }}
        {{- if eq (include "synapsedb.writers" .) "many" }}
        - port: 5432
        {{- end }}
      {{- with $policy.clients }}
      from: {{ toJson . }}
      {{- end }}
    {{- /* An empty `from` would admit everybody. */}}
    {{- with $policy.monitoring }}
    - from: {{ toJson . }}
      ports: [{ port: 7403 }]
    {{- end }}
{{- end }}
