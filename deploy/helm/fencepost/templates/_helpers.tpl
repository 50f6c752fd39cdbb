{{/* The labels of a component. Takes (list $ COMPONENT). Selectors use them, so they must never change. */}}
{{- define "fencepost.labels" -}}
app.kubernetes.io/name: fencepost
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* The name, namespace and labels of a component's objects. Takes (list $ COMPONENT). */}}
{{- define "fencepost.metadata" -}}
{{- $release := (first .).Release }}
{{- if gt (len $release.Name) 40 }}{{ fail "the release name must be at most 40 characters" }}{{ end -}}
name: {{ $release.Name }}-{{ last . }}
namespace: {{ $release.Namespace | quote }}
labels: {{- include "fencepost.labels" . | nindent 2 }}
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

{{/* The pod settings that voters and workers share. Takes (list $ COMPONENT_VALUES). */}}
{{- define "fencepost.pod" -}}
# Makes the pause container PID 1, so that orphans are reaped and signals work during startup.
shareProcessNamespace: true
enableServiceLinks: false
terminationGracePeriodSeconds: {{ include "fencepost.grace" (last .) }}
securityContext:
  runAsNonRoot: true
  runAsUser: 7100
  runAsGroup: 7100
  fsGroup: 7100
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
imagePullSecrets: {{ toJson (first .).Values.imagePullSecrets }}
{{ pick (last .) "nodeSelector" "tolerations" "priorityClassName" | toYaml }}
{{- end }}

{{/* The settings of every container. Takes (list $ COMPONENT_VALUES UID). */}}
{{- define "fencepost.container" -}}
image: {{ required "set image to your build of deploy/container/Containerfile" (first .).Values.image | quote }}
resources: {{ toJson (index . 1).resources }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  runAsUser: {{ last . }}
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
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
