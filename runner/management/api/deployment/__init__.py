"""Serves an apply."""
