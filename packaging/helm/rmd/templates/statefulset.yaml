{{- include "rmd.validate" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "rmd.name" $ | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rmd.labels" . | nindent 4 }}
  annotations:
    # The next upgrade compares this value to find out whether it would restart the pods.
    rmd/pod-checksum: {{ include "rmd.pod" . | sha256sum | quote }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "rmd.name" $ | quote }}
  # No pod is ready before etcd has a quorum.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "rmd.selector" . | nindent 6 }}
  template: {{- include "rmd.pod" . | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        annotations:
          # The API server rejects a change here, even from tools that only run `helm template`.
          rmd/fixed-values: {{ include "rmd.fixedValues" . | quote }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
