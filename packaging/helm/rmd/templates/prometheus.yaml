{{- $labels := merge (dict) (default dict .Values.prometheus.labels) (include "rmd.labels" . | fromYaml) }}
{{- if .Values.prometheus.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "rmd.name" $ | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "rmd.selector" . | nindent 6 }}
  podMetricsEndpoints:
    # The alerts select this job name.
    - port: monitoring
      relabelings: [{action: replace, targetLabel: job, replacement: rmd}]
    {{- if include "rmd.isCluster" . }}
    - port: etcd-metrics
      relabelings: [{action: replace, targetLabel: job, replacement: rmd-etcd}]
    {{- end }}
{{- end }}
{{- if .Values.prometheus.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "rmd.name" $ | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  groups:
    {{- (.Files.Get "files/alerts.yml" | fromYaml).groups | toYaml | nindent 4 }}
    # A pod that cannot be scheduled is not scraped, so RmdDown does not fire for it.
    - name: rmd-pods
      rules:
        - alert: RmdPodMissing
          expr: (count(up{job="rmd", namespace="{{ .Release.Namespace }}", pod=~"{{ include "rmd.name" $ }}-[0-9]"} == 1) or vector(0)) < {{ .Values.replicas }}
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: "a pod of {{ .Release.Namespace }}/{{ include "rmd.name" $ }} is not running"
            description: "Run kubectl describe on the pod. It may lack a node, a volume or a Secret."
{{- end }}
