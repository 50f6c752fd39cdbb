apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}-worker
  namespace: {{ .Release.Namespace }}
{{- range $namespace, $_ := .Values.worker.pods.default }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $.Release.Name }}-worker
  namespace: {{ $namespace }}
rules: {{- $.Files.Get "files/worker-rules.yaml" | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $.Release.Name }}-worker
  namespace: {{ $namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $.Release.Name }}-worker}
subjects:
  - {kind: ServiceAccount, name: {{ $.Release.Name }}-worker, namespace: {{ $.Release.Namespace }}}
{{- end }}
