"""Finds due schedules and the next wake-up time. DESIGN.md explains how `shift` is planned."""
