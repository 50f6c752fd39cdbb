{{/* A container that runs backup.py. Takes (list $ VOTER_PODS). */}}
{{- define "fencepost.backupContainer" -}}
{{- $values := (first .).Values.backup }}
{{- include "fencepost.container" (list (first .) $values) }}
command: [/opt/fencepost/bin/python3, /mnt/chart/backup.py]
env:
  - {name: VOTER_PODS, value: {{ join " " (last .) | quote }}}
  {{- with $values.extraEnv }}{{ toYaml . | nindent 2 }}{{ end }}
volumeMounts:
  - {name: backups, mountPath: /mnt/backups}
  - {name: chart, mountPath: /mnt/chart}
  - {name: credentials, mountPath: /mnt/credentials}
  - {name: tmp, mountPath: /tmp}
{{- end }}

{{- $values := .Values.backup | default dict }}
{{- if $values.enabled }}
{{- $backup := list $ "backup" }}
{{- $reader := list $ "backup-reader" }}
{{- $claim := $values.existingClaim }}
{{- if not (or $claim $values.upload) }}
{{- fail "backup.enabled requires backup.existingClaim, the name of a PersistentVolumeClaim, or backup.upload" }}
{{- end }}
{{- $arguments := list "--into" "/mnt/backups" "--keep" (dig "keep" 14 $values | toString) }}
{{- $account := include "fencepost.serviceAccountName" $backup }}
{{- $voters := list }}
{{- range list 1 2 3 }}{{ $voters = append $voters (printf "%s-voter-%d" $.Release.Name .) }}{{ end }}
{{- include "fencepost.serviceAccount" $backup }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "fencepost.metadata" $backup | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [pods/portforward], resourceNames: {{ toJson $voters }}, verbs: [get, create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "fencepost.metadata" $backup | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }}-backup}
subjects:
  - {kind: ServiceAccount, name: {{ $account }}, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "fencepost.metadata" $backup | nindent 2 }}
data:
  backup.py: {{ .Files.Get "files/backup.py" | toYaml | indent 2 | trim }}
---
# Not a sidecar, because a voter could then not start without the backup volume.
apiVersion: batch/v1
kind: CronJob
metadata: {{- include "fencepost.metadata" $backup | nindent 2 }}
spec:
  schedule: {{ dig "schedule" "30 2 * * *" $values | quote }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    metadata:
      labels: {{- include "fencepost.objectLabels" $backup | nindent 8 }}
    spec:
      backoffLimit: 2
      # Otherwise a pod that cannot start would hold up all later backups, and never count as a failure.
      activeDeadlineSeconds: 3600
      template:
        metadata:
          labels: {{- include "fencepost.objectLabels" (append $backup $values.podLabels) | nindent 12 }}
          annotations: {{ $values.podAnnotations | default dict | toJson }}
        spec:
          {{- include "fencepost.pod" (list $ $values) | nindent 10 }}
          shareProcessNamespace: true
          restartPolicy: Never
          serviceAccountName: {{ $account }}
          automountServiceAccountToken: true
          {{- $container := include "fencepost.backupContainer" (list $ $voters) }}
          {{- with $values.upload }}
          {{- $_ := required "backup.upload requires an image" .image }}
          # Each step runs only if the one before it succeeded, so `status` counts only backups that were uploaded.
          initContainers:
            - name: backup
              {{- $container | nindent 14 }}
              args: {{ prepend $arguments "stage" | toJson }}
            - name: upload
              {{- $inherited := pick $values "resources" "securityContext" | deepCopy }}
              {{- include "fencepost.container" (list $ (mergeOverwrite $inherited .)) | nindent 14 }}
              {{- with omit . "image" "resources" "securityContext" }}{{ toYaml . | nindent 14 }}{{ end }}
              volumeMounts:
                - {name: backups, mountPath: /mnt/backups, readOnly: true}
                - {name: upload-tmp, mountPath: /tmp}
          containers:
            - name: record
              {{- $container | nindent 14 }}
              args: [record]
          {{- else }}
          containers:
            - name: backup
              {{- $container | nindent 14 }}
              args: {{ toJson $arguments }}
          {{- end }}
          volumes:
            {{- if $claim }}
            - {name: backups, persistentVolumeClaim: {claimName: {{ quote $claim }}}}
            {{- else }}
            - {name: backups, emptyDir: {}}
            {{- end }}
            {{- if $values.upload }}
            - {name: upload-tmp, emptyDir: {}}
            {{- end }}
            - {name: chart, configMap: {name: {{ .Release.Name }}-backup}}
            - name: credentials
              secret:
                secretName: {{ quote .Values.credentialsSecret }}
                items: [{key: operator.token, path: operator.token}]
            - {name: tmp, emptyDir: {medium: Memory}}
{{- if $claim }}
---
# An operator scales this up to copy backups from the volume. It needs no voter.
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "fencepost.metadata" $reader | nindent 2 }}
spec:
  replicas: 0
  selector:
    matchLabels: {{- include "fencepost.labels" $reader | nindent 6 }}
  template:
    metadata:
      labels: {{- include "fencepost.objectLabels" (append $reader $values.podLabels) | nindent 8 }}
      annotations: {{ $values.podAnnotations | default dict | toJson }}
    spec:
      {{- include "fencepost.pod" (list $ $values) | nindent 6 }}
      shareProcessNamespace: true
      serviceAccountName: {{ $account }}
      automountServiceAccountToken: false
      containers:
        - name: reader
          {{- include "fencepost.container" (list $ $values) | nindent 10 }}
          command: [sleep, infinity]
          workingDir: /mnt/backups
          volumeMounts:
            - {name: backups, mountPath: /mnt/backups, readOnly: true}
      volumes:
        - {name: backups, persistentVolumeClaim: {claimName: {{ quote $claim }}}}
{{- end }}
{{- end }}
