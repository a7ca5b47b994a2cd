{{- $name := include "synapsedb.name" . }}
# For applications: any node that is ready. A client stays with its node, so that it reads its own writes.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "synapsedb.labels" . | nindent 4 }}
spec:
  type: {{ .Values.serviceType }}
  sessionAffinity: ClientIP
  selector: {{- include "synapsedb.nodes" . | nindent 4 }}
  ports:
    - { name: postgres, port: 5432, targetPort: postgres }
    {{- if .Values.endpoint.enabled }}
    - { name: writer, port: 5000, targetPort: writer }
    - { name: reader, port: 5001, targetPort: reader }
    {{- end }}
---
# A name for each node. Nodes have to find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "synapsedb.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "synapsedb.nodes" . | nindent 4 }}
  ports:
    - { name: postgres, port: 5432, targetPort: postgres }
    - { name: link, port: 7401, targetPort: link }
    - { name: metrics, port: 7403, targetPort: metrics }
