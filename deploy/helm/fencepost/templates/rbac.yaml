apiVersion: v1
kind: ServiceAccount
metadata: {{- include "fencepost.metadata" (list $ "worker") | nindent 2 }}
{{- $name := printf "%s:%s-worker" .Release.Namespace .Release.Name | quote }}
{{- range include "fencepost.jobNamespaces" . | fromJsonArray }}
{{- if eq . $.Release.Namespace }}
{{- fail (printf "worker.pods: jobs in %s could mount Fencepost's credentials and volumes; use another namespace" .) }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ $name }}, namespace: {{ quote . }}}
rules: {{- $.Files.Get "files/worker-rules.yaml" | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ $name }}, namespace: {{ quote . }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $.Release.Name }}-worker, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
{{- if and .Values.worker.pods (dig "readNodes" true .Values.worker) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $name }}}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $name }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ .Release.Name }}-worker, namespace: {{ quote .Release.Namespace }}}
{{- end }}
