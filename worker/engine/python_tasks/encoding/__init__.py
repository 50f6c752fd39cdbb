"""Encodes the arguments and results of tasks, so that their annotations restore the same values."""
