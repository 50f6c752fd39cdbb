"""Credentials, the audit log, and what each caller may see."""
