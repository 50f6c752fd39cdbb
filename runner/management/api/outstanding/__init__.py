"""Finds the work that is late or awaits a decision, and resolves it."""
