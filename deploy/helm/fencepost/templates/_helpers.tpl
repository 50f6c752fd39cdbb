{{/* The labels of a component. Takes (list $ COMPONENT). Selectors use them, so they must never change. */}}
{{- define "fencepost.labels" -}}
app.kubernetes.io/name: fencepost
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Those labels and the user's, which cannot override them. Takes (list $ COMPONENT [MORE_LABELS]). */}}
{{- define "fencepost.objectLabels" -}}
{{- $own := include "fencepost.labels" (slice . 0 2) | fromYaml }}
{{- $more := slice . 2 | first | default dict }}
{{- merge $own $more ((first .).Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{/* The name, namespace and labels of a component's objects. Takes (list $ COMPONENT). */}}
{{- define "fencepost.metadata" -}}
{{- $release := (first .).Release }}
{{- if gt (len $release.Name) 40 }}{{ fail "the release name must be at most 40 characters" }}{{ end -}}
name: {{ $release.Name }}-{{ last . }}
namespace: {{ $release.Namespace | quote }}
labels: {{- include "fencepost.objectLabels" . | nindent 2 }}
{{- end }}

{{/* The stable URLs of the three voters, as a JSON or TOML array. Takes (list $ PORT). */}}
{{- define "fencepost.urls" -}}
{{- $root := first . }}
{{- $set := printf "%s-voter" $root.Release.Name }}
{{- $urls := list }}
{{- range list 1 2 3 }}
{{- $urls = append $urls (printf "https://%s-%d.%s.%s.svc.%s:%d" $set . $set $root.Release.Namespace $root.Values.clusterDomain (last $)) }}
{{- end }}
{{- toJson $urls }}
{{- end }}

{{/* A component's grace period. Takes its values.
Like other values added after 0.3.0, it is read with `dig`: `helm upgrade --reuse-values` ignores new defaults. */}}
{{- define "fencepost.grace" -}}
{{ dig "terminationGracePeriodSeconds" 40 . | int }}
{{- end }}

{{/* The Kubernetes namespaces of job pods, as a JSON array. Takes $. */}}
{{- define "fencepost.jobNamespaces" -}}
{{- $namespaces := list }}
{{- range .Values.worker.pods }}{{ $namespaces = append $namespaces .kubernetesNamespace }}{{ end }}
{{- uniq $namespaces | sortAlpha | toJson }}
{{- end }}

{{/* The quoted name of a component's service account. Takes (list $ COMPONENT). */}}
{{- define "fencepost.serviceAccountName" -}}
{{- $account := (index (first .).Values (last .)).serviceAccount | default dict }}
{{- $account.existingName | default (printf "%s-%s" (first .).Release.Name (last .)) | quote }}
{{- end }}

{{/* A component's ServiceAccount, unless it uses an existing one. Takes (list $ COMPONENT). */}}
{{- define "fencepost.serviceAccount" -}}
{{- $account := (index (first .).Values (last .)).serviceAccount | default dict }}
{{- if not $account.existingName }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "fencepost.metadata" . | nindent 2 }}
  {{- with $account.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
{{- else if $account.annotations }}
{{- fail (printf "%s.serviceAccount: the chart cannot annotate the existing account %s; remove annotations or existingName" (last .) $account.existingName) }}
{{- end }}
{{- end }}

{{/* A security context, as JSON. Takes (list $ DEFAULTS DEFAULT_IDS USER_FIELDS). */}}
{{- define "fencepost.securityContext" -}}
{{- $context := index . 1 }}
{{- if not (first .).Values.platformAssignsIds }}{{ $context = merge $context (index . 2) }}{{ end }}
{{- range $field, $value := last . }}{{ $context = set $context $field $value }}{{ end }}
{{- toJson $context }}
{{- end }}

{{/* The settings of every pod. Takes (list $ COMPONENT_VALUES). */}}
{{- define "fencepost.pod" -}}
{{- $defaults := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- $ids := dict "runAsUser" 7100 "runAsGroup" 7100 "fsGroup" 7100 -}}
enableServiceLinks: false
terminationGracePeriodSeconds: {{ include "fencepost.grace" (last .) }}
securityContext: {{ include "fencepost.securityContext" (list (first .) $defaults $ids (last .).podSecurityContext) }}
imagePullSecrets: {{ toJson (first .).Values.imagePullSecrets }}
{{- with pick (last .) "nodeSelector" "tolerations" "priorityClassName" }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The settings of every container. Takes (list $ COMPONENT_VALUES [DEFAULT_IDS]). */}}
{{- define "fencepost.container" -}}
{{- $values := index . 1 }}
{{- $defaults := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
{{- $ids := slice . 2 | first | default dict -}}
image: {{ $values.image | default (first .).Values.image | required "set image to your build of deploy/container/Containerfile" | quote }}
resources: {{ $values.resources | default dict | toJson }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{ include "fencepost.securityContext" (list (first .) $defaults $ids $values.securityContext) }}
{{- end }}

{{/* The claim template of the data volume. Takes a component's storage values. */}}
{{- define "fencepost.claim" -}}
- metadata: {name: data}
  spec:
    accessModes: [ReadWriteOnce]
    resources:
      requests: {storage: {{ quote .size }}}
    {{- with .className }}
    storageClassName: {{ quote . }}
    {{- end }}
{{- end }}

{{/* The file in which a voter keeps its console's certificate, or nothing if it issues none. Takes $. */}}
{{- define "fencepost.issuedCertificate" -}}
{{- if and .Values.console.remoteAccess (not .Values.console.tlsSecret) }}/mnt/tls/issued.pem{{ end }}
{{- end }}
