"""Reads the chains of schedules with `after`."""
