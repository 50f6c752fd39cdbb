"""Acquires ownership of the checkpoint and runs the scheduling loop."""
