# See `fencepost docs operate/kubernetes` and `fencepost docs reference/helm-chart`.

# Required: your build of deploy/container/Containerfile, with a tag or digest.
image: ""
imagePullSecrets: []
# Required: the cluster ID that `fencepost init` printed, which is `cluster_id` in its files.
clusterId: ""
# An existing Secret with the files of that cluster's credentials directory.
credentialsSecret: fencepost-credentials
# Keeps the cluster version from rising above this number, so that `helm rollback` can undo an upgrade. 0 sets no pin.
holdClusterVersion: 0
clusterDomain: cluster.local
# Use "[::]" on IPv6 clusters.
listenHost: 0.0.0.0
# Labels for every object and pod, except the volume claims. The chart's own labels take precedence.
commonLabels: {}
# Leave out the fixed user and group IDs. The platform must then set runAsUser and fsGroup, as OpenShift does.
platformAssignsIds: false

voter:
  # An upgrade alone cannot change this; see "Grow a volume". An empty className selects the default class.
  storage: {size: 10Gi, className: ""}
  # No two voters share a value of this node label. Empty allows a single-node trial.
  antiAffinityKey: kubernetes.io/hostname
  # Avoid CPU limits: throttling causes elections.
  resources:
    requests: {cpu: 250m, memory: 256Mi}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podLabels: {}
  # Entries for the main container's `env`.
  extraEnv: []
  # Fields of the pod's security context. Those that you omit keep the chart's values.
  podSecurityContext: {}
  # Fields of the containers' security context. Those that you omit keep the chart's values.
  securityContext: {}
  # Your own account, to which the chart binds its roles, or annotations for one that the chart creates, as for a
  # cloud identity. With neither, voters use the account `default`.
  serviceAccount: {existingName: "", annotations: {}}
  priorityClassName: ""
  # TOML added to each voter's configuration, such as `log_url` or a [timing] table.
  extraConfig: ""

worker:
  # With two or more, work continues when one's node is lost, and the others adopt its pods and remote jobs.
  replicas: 2
  # Workers are spread evenly over the values of this node label. Empty lets them share a node.
  spreadKey: kubernetes.io/hostname
  # The time in which a stopping worker finishes or stops its commands, tasks and webhooks. Job pods keep running.
  # Kubernetes waits 30 s longer before it kills the worker, so that one that is short of CPU can still report.
  terminationGracePeriodSeconds: 40
  # Health checks, so that an upgrade stops at a worker that cannot connect. Needs an image of 0.7.0 or newer.
  probes: false
  # For each worker.
  storage: {size: 5Gi, className: ""}
  # For each worker.
  slots: 100
  pools: [default]
  # Commands and tasks run inside the worker's container, where they can use its Kubernetes token to bypass `pods`.
  serves: [pod, webhook, remote]
  # Where each Fencepost namespace may run pods. The Kubernetes namespaces and service accounts must exist.
  #   - {namespace: billing, kubernetesNamespace: billing-jobs, serviceAccounts: [default]}
  pods: []
  # Add a PodDisruptionBudget to each of those namespaces, so that a node drain waits for running jobs.
  # Turn it off if they have one already: Kubernetes refuses to evict a pod that has two.
  # It also keeps a spot node's termination handler from evicting jobs, which then die with the node and need an
  # attestation. And it is never met, so the alert KubePdbNotEnoughHealthyPods always fires for it.
  protectPods: true
  # Let workers read nodes, to show an out-of-service taint as evidence. This needs a ClusterRole.
  readNodes: true
  # For each Fencepost namespace, an existing Secret whose keys jobs can use as { secret = "KEY" }.
  secrets: {}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podLabels: {}
  extraEnv: []
  podSecurityContext: {}
  securityContext: {}
  serviceAccount: {existingName: "", annotations: {}}
  priorityClassName: ""
  # TOML added to worker.toml, such as `networks` for webhooks to services in the cluster.
  extraConfig: ""

console:
  enabled: true
  # Serve the console and the applications' API over HTTPS, and report a console that is down. Each voter issues and
  # renews its console's certificate, unless you set tlsSecret. Without either, use kubectl port-forward.
  remoteAccess: false
  # An existing kubernetes.io/tls Secret with your own certificate.
  tlsSecret: ""
  # The https:// URL that browsers use. Required with tlsSecret. With remoteAccess, notifications link to it, and the
  # default is the Service's.
  url: ""
  # Serve the HTTP API under /v1 even without remoteAccess.
  api: false
  resources:
    requests: {cpu: 10m, memory: 96Mi}
  extraEnv: []
  securityContext: {}

backup:
  enabled: false
  # A container that copies /mnt/backups out of the cluster after each backup: its image, command, envFrom and so on.
  # Needs a Fencepost image of 0.8.0 or newer.
  upload: {}
  # A PersistentVolumeClaim that keeps backups in the release's namespace, and is deleted with it. Required without upload.
  existingClaim: ""
  # In UTC.
  schedule: "30 2 * * *"
  # How many backups to keep on the claim. Older ones are deleted only after a new one is verified.
  keep: 14
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podLabels: {}
  extraEnv: []
  podSecurityContext: {}
  securityContext: {}
  serviceAccount: {existingName: "", annotations: {}}
  priorityClassName: ""

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  # Required: an existing Secret with a viewer's token under the key `token`.
  tokenSecret: ""
  # The labels by which your Prometheus selects ServiceMonitors.
  labels: {}

# Admits only the release's own pods and the NetworkPolicy peers listed here, such as:
#   - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: shop}}
networkPolicy:
  enabled: false
  # Applications, their workers and any ingress controller.
  clients: []
  # Prometheus.
  monitoring: []
