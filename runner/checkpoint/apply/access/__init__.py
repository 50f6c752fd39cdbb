"""Credentials, their limits, and the values that the audit log records."""
