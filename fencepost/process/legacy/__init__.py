"""Converts what release 0.0.1 stored."""
