{{/* Short enough for the names of CronJobs, which end at 52 characters. */}}
{{- define "synapsedb.name" -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,32}$" .Release.Name) -}}
{{- fail "the name of the release needs 1 to 33 of a-z, 0-9 and -, a letter first" -}}
{{- end -}}
{{ .Release.Name }}-synapse
{{- end }}

{{- define "synapsedb.secret" -}}
{{ .Values.existingSecret | default (include "synapsedb.name" .) | quote }}
{{- end }}

{{- define "synapsedb.image" -}}
{{ required "set synapsed.image: build docker/Dockerfile, and push it to your registry" .Values.synapsed.image | quote }}
{{- end }}

{{- define "synapsedb.labels" -}}
app.kubernetes.io/name: synapsedb
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* `helm upgrade --reuse-values` from a chart without this value leaves it out. */}}
{{- define "synapsedb.maxNodes" -}}
{{ .Values.maxNodes | default 16 | int }}
{{- end }}

{{/* As JSON. `--reuse-values` can leave it out too, and that must not turn the policy off. */}}
{{- define "synapsedb.networkPolicy" -}}
{{ mergeOverwrite (dict "enabled" true) (.Values.networkPolicy | default dict) | toJson }}
{{- end }}

{{/* The names by which applications reach the endpoints. */}}
{{- define "synapsedb.certificateNames" -}}
{{- $name := include "synapsedb.name" . }}
{{- $service := printf "%s.%s.svc" $name .Release.Namespace }}
{{- $whole := printf "%s.%s" $service (.Values.clusterDomain | default "cluster.local") }}
{{- concat (list $name (trimSuffix ".svc" $service) $service $whole) (.Values.endpoint.certificateNames | default list) | join " " }}
{{- end }}

{{/* A release whose pods have no endpoints, or are told of many writers, keeps those. */}}
{{- define "synapsedb.writers" -}}
{{- $present := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "synapsedb.name" .) }}
{{- $pods := toJson (dig "spec" "template" dict $present) }}
{{- $hasMany := and $present (or (not (contains "[endpoint]" $pods)) (contains `"SYNAPSE_WRITERS","value":"many"` $pods)) }}
{{- if and (eq (.Values.writers | default "") "one") (not .Values.endpoint.enabled) }}
  {{- fail "writers: one needs endpoint.enabled: only an endpoint finds the writer" }}
{{- end }}
{{- .Values.writers | default (or (not (empty $hasMany)) (not .Values.endpoint.enabled) | ternary "many" "one") }}
{{- end }}

{{/*
All cells as a list in JSON, main first. Each has:
  name      its name
  nodes     how many
  set       the name of its StatefulSet, with which the names of its other parts begin
  prefix    a node's name without the pod's index. No cell's name has a _, so no two nodes are named alike
  selector  the labels of its pods, and of no others. Those of main cannot change: Kubernetes would refuse an upgrade
*/}}
{{- define "synapsedb.cells" -}}
{{- $name := include "synapsedb.name" . }}
{{- $labels := include "synapsedb.labels" . }}
{{- $selector := printf "%s\napp.kubernetes.io/component: node" $labels }}
{{- $cells := list (dict "name" "main" "nodes" .Values.nodes "set" $name "prefix" "n" "selector" $selector) }}
{{- $names := list "main" }}
{{- $places := add .Values.nodes (empty .Values.cells | ternary 0 1) }}
{{- range .Values.cells }}
  {{- if has .name $names }}
    {{- fail (printf "cells: there is a cell %s already; main is the one of `nodes`" .name) }}
  {{- end }}
  {{- if gt (add (len $.Release.Name) (len .name)) 33 }}
    {{- fail (printf "cells: the names %s and %s have more than 33 characters together" $.Release.Name .name) }}
  {{- end }}
  {{- $selector := printf "%s\napp.kubernetes.io/component: cell-%s" $labels .name }}
  {{- $cells = append $cells (dict "name" .name "nodes" .nodes "set" (printf "%s-%s" $name .name) "prefix" (printf "%s_" .name) "selector" $selector) }}
  {{- $names = append $names .name }}
{{- end }}
{{- if and .Values.cells (not .Values.endpoint.enabled) }}
  {{- fail "cells need endpoint.enabled: only an endpoint routes to them" }}
{{- end }}
{{- if and .Values.cells (eq (.Values.endpoint.quorum | default "off") "off") }}
  {{- fail "cells need an endpoint.quorum other than off: shards do not move without one" }}
{{- end }}
{{- if gt $places (include "synapsedb.maxNodes" . | int) }}
  {{- fail (printf "maxNodes is %s, and the cell main needs %d; it cannot be raised for a cluster that exists" (include "synapsedb.maxNodes" .) $places) }}
{{- end }}
{{- toJson $cells }}
{{- end }}

{{/* What all pods have in common. They meet the Pod Security Standard "restricted". */}}
{{- define "synapsedb.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- range $key := list "serviceAccountName" "imagePullSecrets" "nodeSelector" "tolerations" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{- define "synapsedb.container" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* As a file it is in no container's environment, which the runtime and each `kubectl exec` would show. */}}
{{- define "synapsedb.passwordVolume" -}}
name: password
secret:
  secretName: {{ include "synapsedb.secret" . }}
  items: [{ key: password, path: password }]
{{- end }}

{{- define "synapsedb.credentials" -}}
{{- with .Values.backup.credentials -}}
envFrom:
  - secretRef: { name: {{ quote . }} }
{{- end }}
{{- end }}
