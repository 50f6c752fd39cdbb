"""Offline administration: commands that work on the data folders of a stopped cluster."""
