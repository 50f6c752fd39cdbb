"""Serves triggers and backfills."""
