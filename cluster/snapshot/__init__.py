"""Snapshots of checkpoint.db for lagging voters, and images of it for backups."""
