"""Attestations, freezes, backups, restores and clock rewinds."""
