"""Translates systemd timers and their services."""
