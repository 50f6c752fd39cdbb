"""Formats responses for people."""
