"""Selects many runs, and changes them in batches."""
