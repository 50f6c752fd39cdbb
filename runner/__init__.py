"""Scheduling: the checkpoint, the calendar, the owner's loop and its APIs. See DESIGN.md in this directory."""
