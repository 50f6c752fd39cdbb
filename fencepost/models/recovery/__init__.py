"""Attestations and restored runs."""
