{{- $worker := list $ "worker" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "fencepost.metadata" $worker | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "fencepost.labels" $worker | nindent 6 }}
---
# A StatefulSet, so that a restarted worker finds its ledger and job logs, and two workers never share them.
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "fencepost.metadata" $worker | nindent 2 }}
spec:
  serviceName: {{ .Release.Name }}-worker
  replicas: {{ dig "replicas" 2 .Values.worker | int }}
  ordinals: {start: 1}
  # Lets an upgrade replace a pod that cannot start.
  podManagementPolicy: Parallel
  # Lets a restarted worker connect before the next one stops.
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "fencepost.labels" $worker | nindent 6 }}
  volumeClaimTemplates: {{- include "fencepost.claim" .Values.worker.storage | nindent 4 }}
  template:
    metadata:
      labels: {{- include "fencepost.objectLabels" (append $worker .Values.worker.podLabels) | nindent 8 }}
      annotations:
        checksum/config: {{ include (print .Template.BasePath "/worker-config.yaml") . | sha256sum | quote }}
        {{- with .Values.worker.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- /* A worker that is short of CPU needs a margin to report its stopped tasks, which otherwise become Unknown. */}}
      {{- $podGrace := add (include "fencepost.grace" .Values.worker) 30 }}
      {{- $podValues := set (deepCopy .Values.worker) "terminationGracePeriodSeconds" $podGrace }}
      {{- include "fencepost.pod" (list $ $podValues) | nindent 6 }}
      # Makes the pause container PID 1, so that orphans are reaped and signals work during startup.
      shareProcessNamespace: true
      serviceAccountName: {{ include "fencepost.serviceAccountName" $worker }}
      automountServiceAccountToken: {{ not (empty .Values.worker.pods) }}
      {{- with dig "spreadKey" "kubernetes.io/hostname" .Values.worker }}
      # Unlike anti-affinity, this also schedules more workers than there are nodes.
      topologySpreadConstraints:
        - topologyKey: {{ quote . }}
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{- include "fencepost.labels" $worker | nindent 14 }}
      {{- end }}
      initContainers:
        - name: setup
          {{- include "fencepost.container" (list $ .Values.worker) | nindent 10 }}
          command: [python3, /mnt/chart/volumes.py, worker]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: GRACE_PERIOD_S
              value: {{ include "fencepost.grace" .Values.worker | quote }}
          volumeMounts:
            - {name: chart, mountPath: /mnt/chart}
            - {name: credentials, mountPath: /mnt/credentials}
            - {name: config, mountPath: /etc/fencepost}
            - {name: data, mountPath: /var/lib/fencepost}
            {{- range $namespace, $_ := .Values.worker.secrets }}
            - {name: secrets-{{ sha256sum $namespace | trunc 12 }}, mountPath: /mnt/secrets/{{ $namespace }}}
            {{- end }}
      containers:
        - name: worker
          {{- include "fencepost.container" (list $ .Values.worker) | nindent 10 }}
          command: [fencepost, worker, --config, /etc/fencepost/worker.toml]
          # Pods and remote jobs outlive the container. Commands and tasks are stopped within the grace period.
          args: [--hand-over]
          {{- $env := .Values.worker.extraEnv | default list }}
          {{- if .Values.worker.probes }}
          {{- $env = prepend $env (dict "name" "FENCEPOST_LISTEN_PROBES" "value" (printf "%s:7401" .Values.listenHost)) }}
          readinessProbe:
            httpGet: {port: 7401, path: /readyz}
            periodSeconds: 5
            timeoutSeconds: 5
          # Waits five minutes, because a kill leaves the worker's commands and tasks Unknown.
          livenessProbe:
            httpGet: {port: 7401, path: /healthz}
            timeoutSeconds: 5
            failureThreshold: 30
          {{- end }}
          {{- with $env }}
          env: {{ toJson . }}
          {{- end }}
          volumeMounts:
            - {name: config, mountPath: /etc/fencepost, readOnly: true}
            - {name: data, mountPath: /var/lib/fencepost}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: chart, configMap: {name: {{ .Release.Name }}-worker}}
        - name: credentials
          secret:
            secretName: {{ quote .Values.credentialsSecret }}
            items:
              {{- range list "ca.pem" "worker1.pem" "worker1.token" }}
              - {key: {{ . }}, path: {{ . }}}
              {{- end }}
        - {name: config, emptyDir: {medium: Memory}}
        - {name: tmp, emptyDir: {}}
        {{- range $namespace, $secret := .Values.worker.secrets }}
        - {name: secrets-{{ sha256sum $namespace | trunc 12 }}, secret: {secretName: {{ quote $secret }}}}
        {{- end }}
