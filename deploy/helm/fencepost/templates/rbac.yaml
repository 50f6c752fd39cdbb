{{- $worker := list $ "worker" }}
{{- $account := include "fencepost.serviceAccountName" $worker }}
{{- $labels := include "fencepost.objectLabels" $worker | fromYaml | toJson }}
{{- include "fencepost.serviceAccount" $worker }}
{{- $name := printf "%s:%s-worker" .Release.Namespace .Release.Name | quote }}
{{- range include "fencepost.jobNamespaces" . | fromJsonArray }}
{{- if eq . $.Release.Namespace }}
{{- fail (printf "worker.pods: jobs in %s could mount Fencepost's credentials and volumes; use another namespace" .) }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ $name }}, namespace: {{ quote . }}, labels: {{ $labels }}}
rules: {{- $.Files.Get "files/worker-rules.yaml" | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ $name }}, namespace: {{ quote . }}, labels: {{ $labels }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $account }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
{{- if and .Values.worker.pods (dig "readNodes" true .Values.worker) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $name }}, labels: {{ $labels }}}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $name }}, labels: {{ $labels }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $account }}, namespace: {{ quote .Release.Namespace }}}
{{- end }}
