# Makes `kubectl drain` wait for running job pods. Apply it in each Kubernetes namespace that runs them.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: fencepost-jobs
spec:
  # Never met, so only pending and finished pods can be evicted. Pods without a controller need a number here.
  minAvailable: 1000000
  selector:
    matchExpressions:
      - {key: fencepost/run-id, operator: Exists}
