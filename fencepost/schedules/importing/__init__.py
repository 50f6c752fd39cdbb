"""Converts the jobs of other schedulers to schedule files."""
