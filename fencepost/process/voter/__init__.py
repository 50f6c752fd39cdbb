"""Assembles and runs a voter."""
