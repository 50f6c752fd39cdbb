apiVersion: v1
kind: ConfigMap
metadata: {{- include "fencepost.metadata" (list $ "worker") | nindent 2 }}
data:
  volumes.py: {{ .Files.Get "files/volumes.py" | toYaml | indent 2 | trim }}
  {{- with .Values.worker }}
  worker.toml: |
    name = "worker1"
    pools = {{ toJson .pools }}
    slots = {{ .slots }}
    serves = {{ empty .pods | ternary (without .serves "pod") .serves | toJson }}
    data_dir = "/var/lib/fencepost/worker1"
    admission_urls = {{ include "fencepost.urls" (list $ 7201) }}
    credential = "credentials/worker1.token"
    tls = { ca = "credentials/ca.pem", certificate = "/var/lib/fencepost/worker1.pem" }
    {{- .extraConfig | nindent 4 }}
    {{- if .pods }}

    [kubernetes]
    in_cluster = true
    service_account_dir = "/var/run/secrets/kubernetes.io/serviceaccount"
    {{- end }}
    {{- range .pods }}

    [[kubernetes.allow]]
    namespace = {{ quote .namespace }}
    kubernetes_namespace = {{ quote .kubernetesNamespace }}
    service_accounts = {{ toJson .serviceAccounts }}
    {{- end }}
  {{- end }}
