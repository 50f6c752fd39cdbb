"""Converts stored rows to responses and renders their text."""
