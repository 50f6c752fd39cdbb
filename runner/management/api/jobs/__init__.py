"""Submits and lists one-off jobs."""
