worker:
  # Kubernetes namespaces and service accounts that each Fencepost namespace may run pods in.
  pods: {}
