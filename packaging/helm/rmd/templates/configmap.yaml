apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "rmd.name" $ | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rmd.labels" . | nindent 4 }}
data:
  # A pod that has no file here exits. Two standalone servers would each grant the same lock.
  {{- range $index := until (int .Values.replicas) }}
  {{- $pod := printf "%s-%d" (include "rmd.name" $) $index }}
  {{ $pod }}.toml: |
    name = "{{ $pod }}"
    {{- if include "rmd.isCluster" $ }}
    advertise = "{{ $pod }}.{{ include "rmd.domain" $ }}:7600"
    {{- end }}
  {{- end }}
  {{- with .Values.lockTypes }}
  lock-types.toml: {{ toJson . }}
  {{- end }}
  {{- if not .Values.insecure }}
  rules.toml: | {{- include "rmd.rules" . | nindent 4 }}
  {{- end }}
  {{- if include "rmd.isCluster" . }}
  # With `new`, an etcd server that has lost its volume exits if a peer remembers it. This is not
  # in the pod template, because restarting the other two members would cost the quorum.
  etcd-cluster-state: {{ if .Values.etcd.rejoin }}existing{{ else }}new{{ end }}
  {{- end }}
