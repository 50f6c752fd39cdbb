{{- if and .Values.console.enabled (or .Values.console.tlsSecret .Values.console.remoteAccess) -}}
apiVersion: v1
kind: Service
metadata: {{- include "fencepost.metadata" (list $ "console") | nindent 2 }}
spec:
  # Each console keeps its sessions in memory.
  sessionAffinity: ClientIP
  selector: {{- include "fencepost.labels" (list $ "voter") | nindent 4 }}
  ports:
    - {name: https, port: 443, targetPort: 7501, appProtocol: https}
{{- end }}
