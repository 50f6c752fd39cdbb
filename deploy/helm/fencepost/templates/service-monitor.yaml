{{- $values := .Values.serviceMonitor | default dict }}
{{- if $values.enabled }}
{{- $voter := list $ "voter" }}
{{- $set := printf "%s-voter" .Release.Name }}
{{- $token := required "serviceMonitor.enabled requires serviceMonitor.tokenSecret, a Secret with a viewer's token" $values.tokenSecret -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $set }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "fencepost.objectLabels" (append $voter $values.labels) | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "fencepost.labels" $voter | nindent 6 }}
  # Prometheus connects to a pod's address, and each voter's certificate has only its own DNS name.
  endpoints:
    {{- range list 1 2 3 }}
    - port: probes
      scheme: https
      interval: 15s
      authorization:
        credentials: {name: {{ quote $token }}, key: token}
      tlsConfig:
        serverName: {{ $set }}-{{ . }}.{{ $set }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
        ca:
          secret: {name: {{ quote $.Values.credentialsSecret }}, key: ca.pem}
      relabelings:
        - {action: keep, sourceLabels: [__meta_kubernetes_pod_name], regex: {{ $set }}-{{ . }}}
        # The alert rules identify a cluster by its job, whose name must contain "fencepost".
        - {action: replace, targetLabel: job, replacement: fencepost/{{ $.Release.Namespace }}/{{ $.Release.Name }}}
    {{- end }}
{{- end }}
