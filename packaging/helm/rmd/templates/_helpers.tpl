{{/* Templates that return a condition return an empty string for false. */}}
{{- define "rmd.isCluster" -}}
{{ if gt (int .Values.replicas) 1 }}true{{ end }}
{{- end }}

{{/*
The name of all objects. In a parent chart, the release's name belongs to the parent, unless an
earlier version of this chart has already taken it.
*/}}
{{- define "rmd.name" -}}
{{- $name := .Release.Name }}
{{- if contains "/charts/" .Template.BasePath }}
{{- $installed := lookup "v1" "Service" .Release.Namespace $name }}
{{- if ne (dig "metadata" "labels" "app.kubernetes.io/name" "" $installed) "rmd" }}
{{- $name = printf "%s-%s" $name .Chart.Name }}
{{- end }}
{{- end }}
{{- default $name .Values.fullnameOverride }}
{{- end }}

{{- define "rmd.image" -}}
{{ default (printf "%s:%s" .Chart.Annotations.image .Chart.AppVersion) .Values.image }}
{{- end }}

{{- define "rmd.selector" -}}
app.kubernetes.io/name: rmd
app.kubernetes.io/instance: {{ include "rmd.name" $ | quote }}
{{- end }}

{{- define "rmd.labels" -}}
{{ include "rmd.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- with omit (default dict .Values.labels) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/managed-by" "helm.sh/chart" }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The Service's DNS name. Each member's name is its pod's name, a dot and this name. */}}
{{- define "rmd.domain" -}}
{{ include "rmd.name" $ }}.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "rmd.endpoints" -}}
{{- if include "rmd.isCluster" . }}
{{- range $index := until 3 }}
{{- if $index }},{{ end }}{{ include "rmd.name" $ }}-{{ $index }}.{{ include "rmd.domain" $ }}:7600
{{- end }}
{{- else }}
{{- include "rmd.domain" . }}:7600
{{- end }}
{{- end }}

{{/* The values that an upgrade must not change, because old and new pods could not cooperate. */}}
{{- define "rmd.fixedValues" -}}
replicas={{ .Values.replicas }},lease={{ .Values.lease }},certManager={{ not (not .Values.certManager) }},insecure={{ not (not .Values.insecure) }}
{{- with .Values.etcd.generation }},etcd.generation={{ int . }}{{ end }}
{{- end }}

{{/* Continues a YAML list with the given items, each on a new line. */}}
{{- define "rmd.items" -}}
{{- range . }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "rmd.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end }}

{{/* The rules file. A JSON array of strings is also a TOML array. */}}
{{- define "rmd.rules" -}}
[[allow]]
who = ["{{ include "rmd.name" $ }}-0.{{ include "rmd.domain" . }}"] # all members share one certificate
what = ["member", "write", "inspect"]

[[allow]]
who = ["admin"]
what = ["write", "inspect", "operate"]
{{- range $effect, $rules := .Values.rules }}
{{- range $rules }}

[[{{ $effect }}]]
{{- range $key, $strings := . }}
{{ $key }} = {{ toJson $strings }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- define "rmd.validate" -}}
{{- if and (not .Values.image) (hasPrefix "example.org/" .Chart.Annotations.image) }}
{{- fail "no image is set; build packaging/Containerfile, push it, and pass --set image=NAME:TAG" }}
{{- end }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$" (include "rmd.name" $)) }}
{{- fail "the release name or fullnameOverride cannot name a Service and a StatefulSet; use at most 52 lowercase letters, digits and dashes, and start with a letter" }}
{{- end }}
{{- if and .Values.insecure .Values.certManager }}
{{- fail "insecure and certManager exclude each other; set only one" }}
{{- end }}
{{- if gt (trimSuffix "s" .Values.lease | float64) 3600.0 }}
{{- fail "the lease is too long; use at most 3600s" }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "rmd.name" $) }}
{{- $old := dig "metadata" "annotations" "rmd/fixed-values" "" (first (default (list dict) .spec.volumeClaimTemplates)) }}
{{- $new := include "rmd.fixedValues" $ }}
{{- if and $old (ne $old $new) }}
{{- fail (printf "an upgrade cannot change %s to %s; pass the old values, or follow docs/operations/kubernetes.md#change-a-fixed-value" $old $new) }}
{{- end }}
{{- $ready := dig "status" "readyReplicas" 0 . | int }}
{{- $restarts := ne (dig "metadata" "annotations" "rmd/pod-checksum" "" .) (include "rmd.pod" $ | sha256sum) }}
{{- if and $restarts (eq $ready 2) (not $.Values.upgradeWhileUnready) }}
{{- fail "one pod is not ready, so restarting another would stop the cluster and lose held locks; repair that pod first, or pass --set upgradeWhileUnready=true" }}
{{- end }}
{{- end }}
{{- end }}
