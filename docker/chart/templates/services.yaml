{{- $name := include "synapsedb.name" . }}
{{- $cells := include "synapsedb.cells" . | fromJsonArray }}
# For applications: any node that is ready. A client stays with its node, so that with many writers it reads its own writes.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "synapsedb.labels" . | nindent 4 }}
spec:
  type: {{ .Values.serviceType }}
  sessionAffinity: ClientIP
  {{- if .Values.cells }}
  # A pod serves only the ports whose names it has: main all three, other cells the endpoint's, and a backup none.
  selector: {{- include "synapsedb.labels" . | nindent 4 }}
  {{- else }}
  selector: {{- (first $cells).selector | nindent 4 }}
  {{- end }}
  ports:
    - { name: postgres, port: 5432, targetPort: {{ include "synapsedb.writers" . | eq "one" | ternary "writer" "postgres" }} }
    {{- if .Values.endpoint.enabled }}
    - { name: writer, port: 5000, targetPort: writer }
    - { name: reader, port: 5001, targetPort: reader }
    {{- end }}
{{- range $cell := $cells }}
---
# A name for each node. Nodes have to find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $cell.set }}-nodes
  labels: {{- include "synapsedb.labels" $ | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- $cell.selector | nindent 4 }}
  ports:
    - { name: postgres, port: 5432, targetPort: {{ eq $cell.name "main" | ternary "postgres" "cell-postgres" }} }
    - { name: link, port: 7401, targetPort: link }
    - { name: metrics, port: 7403, targetPort: metrics }
{{- end }}
