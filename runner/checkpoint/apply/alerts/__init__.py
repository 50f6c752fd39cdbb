"""Turns events into notifications."""
