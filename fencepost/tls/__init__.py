"""Mutual TLS with the cluster's own certificate authority (CA)."""
