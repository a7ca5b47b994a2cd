{{- range $cell := include "synapsedb.cells" . | fromJsonArray }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $cell.set }}
  labels: {{- include "synapsedb.labels" $ | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $cell.selector | nindent 6 }}
{{- end }}
