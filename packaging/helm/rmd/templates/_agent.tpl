{{/*
The sidecar agent, as fields of an application's pod spec. Kubernetes starts the application after
the startup probe passes, and stops the agent after the application has exited.
*/}}
{{- define "rmd.agent" -}}
initContainers:
  - name: rm-agent
    image: {{ include "rmd.image" . | quote }}
    restartPolicy: Always
    command: [rmd, --agent, "--listen=unix:/run/rm/agent.sock", --socket-mode=666]
    args:
      - --creditor={{ include "rmd.endpoints" . }}
      {{- if .Values.insecure }}
      - --insecure
      {{- else }}
      - --tls-ca=/etc/rm/tls/ca.crt
      - --tls-cert=/etc/rm/tls/tls.crt
      - --tls-key=/etc/rm/tls/tls.key
      {{- end }}
      {{- if .Values.lockTypes }}
      - --lock-types=/etc/rm/config/lock-types.toml
      {{- end }}
    env: [{name: RM_DATA_DIR, value: ""}]
    startupProbe:
      exec: {command: [rmctl, "--endpoints=unix:/run/rm/agent.sock", status]}
      periodSeconds: 1
      timeoutSeconds: 5
      failureThreshold: 60
    resources: {requests: {cpu: 10m, memory: 32Mi}}
    securityContext:
      runAsNonRoot: true
      seccompProfile: {type: RuntimeDefault}
      {{- include "rmd.containerSecurity" . | nindent 6 }}
    volumeMounts:
      - {name: rm-socket, mountPath: /run/rm}
      {{- if not .Values.insecure }}
      - {name: rm-tls, mountPath: /etc/rm/tls, readOnly: true}
      {{- end }}
      {{- if .Values.lockTypes }}
      - {name: rm-config, mountPath: /etc/rm/config, readOnly: true}
      {{- end }}
volumes:
  - {name: rm-socket, emptyDir: {}}
  {{- if not .Values.insecure }}
  - {name: rm-tls, secret: {secretName: {{ include "rmd.name" $ }}-client-tls}}
  {{- end }}
  {{- if .Values.lockTypes }}
  - {name: rm-config, configMap: {name: {{ include "rmd.name" . | quote }}}}
  {{- end }}
{{- end }}
