{{- $voter := list $ "voter" -}}
{{- $issued := include "fencepost.issuedCertificate" . -}}
{{- $hold := list }}
{{- with .Values.holdClusterVersion | int }}
{{- $hold = list (dict "name" "FENCEPOST_HOLD_CLUSTER_VERSION" "value" (toString .)) }}
{{- end }}
{{- /* Voters need no account of their own. The namespace's default one may carry its image pull secrets. */}}
{{- $hasAccount := or (.Values.voter.serviceAccount).existingName (.Values.voter.serviceAccount).annotations }}
{{- if $hasAccount }}{{ include "fencepost.serviceAccount" $voter }}{{ end }}
---
apiVersion: v1
kind: Service
metadata: {{- include "fencepost.metadata" $voter | nindent 2 }}
spec:
  clusterIP: None
  # Voters must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "fencepost.labels" $voter | nindent 4 }}
  ports:
    - {name: cluster, port: 7101}
    - {name: admission, port: 7201}
    - {name: probes, port: 7401}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "fencepost.metadata" $voter | nindent 2 }}
spec:
  minAvailable: 2
  selector:
    matchLabels: {{- include "fencepost.labels" $voter | nindent 6 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "fencepost.metadata" $voter | nindent 2 }}
spec:
  serviceName: {{ .Release.Name }}-voter
  replicas: 3
  ordinals: {start: 1}
  # No voter becomes ready alone, so starting them in order would deadlock.
  podManagementPolicy: Parallel
  # Lets cached DNS records of a replaced pod expire before the next voter restarts.
  minReadySeconds: 45
  selector:
    matchLabels: {{- include "fencepost.labels" $voter | nindent 6 }}
  volumeClaimTemplates: {{- include "fencepost.claim" .Values.voter.storage | nindent 4 }}
  template:
    metadata:
      labels: {{- include "fencepost.objectLabels" (append $voter .Values.voter.podLabels) | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: voter
        checksum/config: {{ include (print .Template.BasePath "/voter-config.yaml") . | sha256sum | quote }}
        {{- with .Values.voter.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "fencepost.pod" (list $ .Values.voter) | nindent 6 }}
      {{- $voterUser := coalesce (.Values.voter.securityContext).runAsUser (.Values.voter.podSecurityContext).runAsUser 7100 }}
      {{- $consoleUser := coalesce (.Values.console.securityContext).runAsUser 7101 }}
      # Makes the pause container PID 1, so that signals work during startup. It is off if the console may have the
      # voter's UID, with which it could read the voter's keys through /proc.
      shareProcessNamespace: {{ and (not .Values.platformAssignsIds) (ne (int $voterUser) (int $consoleUser)) }}
      {{- if $hasAccount }}
      serviceAccountName: {{ include "fencepost.serviceAccountName" $voter }}
      {{- end }}
      automountServiceAccountToken: false
      {{- with .Values.voter.antiAffinityKey }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: {{ quote . }}
              labelSelector:
                matchLabels: {{- include "fencepost.labels" $voter | nindent 18 }}
      {{- end }}
      initContainers:
        - name: setup
          {{- include "fencepost.container" (list $ .Values.voter) | nindent 10 }}
          command: [python3, /mnt/chart/volumes.py, voter]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          volumeMounts:
            - {name: chart, mountPath: /mnt/chart}
            - {name: credentials, mountPath: /mnt/credentials}
            - {name: config, mountPath: /etc/fencepost}
            - {name: data, mountPath: /var/lib/fencepost}
            - {name: tmp, mountPath: /tmp}
      containers:
        - name: voter
          {{- include "fencepost.container" (list $ .Values.voter) | nindent 10 }}
          command: [fencepost, runner, --config, /etc/fencepost/node.toml]
          {{- with concat $hold (.Values.voter.extraEnv | default list) }}
          env: {{ toJson . }}
          {{- end }}
          # For recovery commands through kubectl attach.
          stdin: true
          ports:
            - {name: cluster, containerPort: 7101}
            - {name: admission, containerPort: 7201}
            - {name: probes, containerPort: 7401}
          # Verifying a large checkpoint takes time.
          startupProbe:
            httpGet: {scheme: HTTPS, port: 7401, path: /healthz}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 360
          livenessProbe:
            httpGet: {scheme: HTTPS, port: 7401, path: /healthz}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {scheme: HTTPS, port: 7401, path: /readyz}
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            - {name: config, mountPath: /etc/fencepost, readOnly: true}
            - {name: data, mountPath: /var/lib/fencepost}
            - {name: tmp, mountPath: /tmp}
            {{- if $issued }}
            - {name: tls, mountPath: /mnt/tls}
            {{- end }}
        {{- if .Values.console.enabled }}
        # A sidecar, because the management listener is loopback only. Its own UID keeps it out of the voter's /proc.
        - name: console
          {{- include "fencepost.container" (list $ .Values.console (dict "runAsUser" 7101)) | nindent 10 }}
          {{- if $issued }}
          # The voter writes the first certificate when it has started.
          command: [sh, -c, "until test -r {{ $issued }}; do sleep 1; done; exec fencepost console --config /mnt/chart/console.toml"]
          {{- else }}
          command: [fencepost, console, --config, /mnt/chart/console.toml]
          {{- end }}
          {{- with .Values.console.extraEnv }}
          env: {{ toJson . }}
          {{- end }}
          volumeMounts:
            - {name: chart, mountPath: /mnt/chart}
          {{- if or .Values.console.tlsSecret $issued }}
            - {name: tls, mountPath: /mnt/tls, readOnly: true}
          readinessProbe:
            tcpSocket: {port: 7501}
          {{- end }}
        {{- end }}
      volumes:
        - {name: chart, configMap: {name: {{ .Release.Name }}-voter}}
        - {name: credentials, secret: {secretName: {{ quote .Values.credentialsSecret }}}}
        - {name: config, emptyDir: {medium: Memory}}
        - {name: tmp, emptyDir: {}}
        {{- if $issued }}
        - {name: tls, emptyDir: {medium: Memory}}
        {{- end }}
        {{- with and .Values.console.enabled .Values.console.tlsSecret }}
        - {name: tls, secret: {secretName: {{ quote . }}}}
        {{- end }}
