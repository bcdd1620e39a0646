{{- if dig "enabled" false (default dict .Values.networkPolicy) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "rmd.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rmd.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "rmd.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7600}, {port: 2379}, {port: 2380}]
      from:
        - podSelector:
            matchLabels: {{- include "rmd.selector" . | nindent 14 }}
    - ports: [{port: 7600}]
      from: {{ default list .Values.networkPolicy.clients | toJson }}
    - ports: [{port: 7681}, {port: 2381}]
      from: {{ default list .Values.networkPolicy.monitoring | toJson }}
{{- end }}
