"""Credentials and invitations."""
