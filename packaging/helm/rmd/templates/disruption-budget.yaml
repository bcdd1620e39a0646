{{- if include "rmd.isCluster" . }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "rmd.name" $ | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rmd.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "rmd.selector" . | nindent 6 }}
{{- end }}
