{{- $values := .Values.networkPolicy | default dict }}
{{- if $values.enabled }}
{{- $voter := list $ "voter" }}
{{- $worker := list $ "worker" -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "fencepost.metadata" $voter | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "fencepost.labels" $voter | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Besides replicating, voters redeem invitations and check each other's readiness and consoles.
    - ports: [{port: 7101}, {port: 7201}, {port: 7401}, {port: 7501}]
      from:
        - podSelector:
            matchLabels: {{- include "fencepost.labels" $voter | nindent 14 }}
    - ports: [{port: 7201}]
      from:
        - podSelector:
            matchLabels: {{- include "fencepost.labels" $worker | nindent 14 }}
    {{- /* A rule with an empty list of peers would admit everyone. */}}
    {{- with $values.clients }}
    - ports: [{port: 7201}, {port: 7501}]
      from: {{ toJson . }}
    {{- end }}
    {{- with $values.monitoring }}
    - ports: [{port: 7401}]
      from: {{ toJson . }}
    {{- else }}
    {{- if (.Values.serviceMonitor).enabled }}
    {{- fail "the NetworkPolicy would block the ServiceMonitor; list Prometheus in networkPolicy.monitoring" }}
    {{- end }}
    {{- end }}
---
# Only its own node's kubelet connects to a worker, and no policy applies to that.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "fencepost.metadata" $worker | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "fencepost.labels" $worker | nindent 6 }}
  policyTypes: [Ingress]
{{- end }}
