{{- $issued := include "fencepost.issuedCertificate" . -}}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "fencepost.metadata" (list $ "voter") | nindent 2 }}
data:
  volumes.py: {{ .Files.Get "files/volumes.py" | toYaml | indent 2 | trim }}
  {{- range list 1 2 3 }}
  node{{ . }}.toml: |
    name = "node{{ . }}"
    cluster_id = {{ required "set clusterId to the cluster_id that `fencepost init` generated" $.Values.clusterId | quote }}
    data_dir = "/var/lib/fencepost/node{{ . }}"
    {{- if $.Values.console.remoteAccess }}
    {{- if not $.Values.console.enabled }}{{ fail "console.remoteAccess requires console.enabled" }}{{ end }}
    remote_access = { port = 7501{{ with $issued }}, certificate = {{ quote . }}{{ end }} }
    {{- if not (regexMatch `(?m)^\s*console_url\s*=` $.Values.voter.extraConfig) }}
    console_url = {{ $.Values.console.url | default (printf "https://%s-console.%s.svc" $.Release.Name $.Release.Namespace) | quote }}
    {{- end }}
    {{- end }}
    {{- $.Values.voter.extraConfig | nindent 4 }}

    [listen]
    cluster = "{{ $.Values.listenHost }}:7101"
    admission = "{{ $.Values.listenHost }}:7201"
    management = "127.0.0.1:7301"
    probes = "{{ $.Values.listenHost }}:7401"

    [voters]
    {{- range $index, $url := include "fencepost.urls" (list $ 7101) | fromJsonArray }}
    node{{ add1 $index }} = {{ quote $url }}
    {{- end }}

    [admission]
    urls = {{ include "fencepost.urls" (list $ 7201) }}

    [credentials]
    cluster = "credentials/cluster.token"

    [tls]
    ca = "credentials/ca.pem"
    key = "credentials/ca.key"
    {{- range list "operator" "recovery" }}

    [[principal]]
    name = "{{ . }}"
    role = "{{ . }}"
    file = "credentials/{{ . }}.token"
    {{- end }}

    [[principal]]
    name = "worker1"
    role = "worker"
    file = "credentials/worker1.token"
    pools = {{ toJson $.Values.worker.pools }}
  {{- end }}
  {{- range list "operator" "recovery" }}
  {{ . }}.toml: |
    management_urls = ["http://127.0.0.1:7301"]
    credential = "credentials/{{ . }}.token"
  {{- end }}
  {{- with .Values.console }}
  console.toml: |
    management_urls = ["http://127.0.0.1:7301"]
    cluster = {{ quote $.Release.Name }}
    {{- if $issued }}
    listen = "{{ $.Values.listenHost }}:7501"
    tls = { certificate = {{ quote $issued }}, key = {{ quote $issued }} }
    {{- with .url }}
    url = {{ quote . }}
    {{- end }}
    {{- else if or .tlsSecret .url }}
    {{- $_ := required "console.url requires console.tlsSecret or console.remoteAccess" .tlsSecret }}
    listen = "{{ $.Values.listenHost }}:7501"
    url = {{ required "console.tlsSecret requires console.url" .url | quote }}
    tls = { certificate = "/mnt/tls/tls.crt", key = "/mnt/tls/tls.key" }
    {{- else }}
    listen = "127.0.0.1:7501"
    {{- end }}
    {{- if or .api .remoteAccess }}
    api = true
    {{- end }}
  {{- end }}
