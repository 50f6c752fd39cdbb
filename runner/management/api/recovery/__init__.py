"""Attestations, backups, clock rewinds and the replacement of voters."""
