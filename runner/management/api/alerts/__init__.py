"""Evaluates the conditions that notification rules subscribe to."""
