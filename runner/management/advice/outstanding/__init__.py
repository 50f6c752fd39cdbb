"""Describes the work that awaits a decision, and the commands that settle it."""
