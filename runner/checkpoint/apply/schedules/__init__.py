"""Stores, triggers, pauses and deletes schedules."""
