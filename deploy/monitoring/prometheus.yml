# What Prometheus needs to watch a cluster. Each voter has `listen.probes` in its node.toml, where Prometheus reaches it.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: fencepost
    # The token of a credential that only reads: `fencepost credential add prometheus --role viewer` on a voter's host, and
    # `fencepost join` there, which writes it to credentials/prometheus.token (docs/how-to/credentials.md).
    authorization:
      credentials_file: /etc/prometheus/fencepost.token
    # Both where the hosts speak TLS (docs/how-to/tls.md), as `fencepost init --host` has it; else neither.
    scheme: https
    tls_config: {ca_file: /etc/prometheus/fencepost-ca.pem} # the cluster's credentials/ca.pem
    # More than 1,000 schedules? `fencepost_schedules_left_out` counts those without series. This asks for up to 10,000:
    # params: {schedules: ["10000"]}
    static_configs:
      - targets: ["10.0.0.1:7401", "10.0.0.2:7401", "10.0.0.3:7401"]
