"""Finds due schedules and the next wake-up time."""
