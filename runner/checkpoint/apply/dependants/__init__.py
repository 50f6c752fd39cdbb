"""Validates `after`, and creates or skips the runs of dependent schedules."""
