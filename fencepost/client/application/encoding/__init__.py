"""Encodes a task's arguments so that its worker reads the same values."""
