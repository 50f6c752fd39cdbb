"""The Kubernetes pod engine (worker/engine/pods/PROTOCOL.md)."""
