{{- if dig "protectPods" true .Values.worker }}
{{- range include "fencepost.jobNamespaces" . | fromJsonArray }}
{{- $budget := $.Files.Get "files/job-budget.yaml" | fromYaml }}
{{- $_ := set $budget.metadata "name" (printf "%s.%s-jobs" $.Release.Namespace $.Release.Name) }}
{{- $_ := set $budget.metadata "namespace" . }}
{{- $_ := set $budget.metadata "labels" (include "fencepost.objectLabels" (list $ "worker") | fromYaml) }}
---
{{ toJson $budget }}
{{- end }}
{{- end }}
