"""Queries along the chains of schedules with `after`."""
