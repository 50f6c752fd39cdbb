"""Converts the data folders of release 0.0.1."""
