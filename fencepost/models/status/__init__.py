"""The status of the cluster, and its conditions."""
