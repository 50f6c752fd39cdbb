"""The Kubernetes pod engine (docs/design/pods.md)."""
