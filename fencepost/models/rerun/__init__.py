"""The cautions and marks of commands that run past work."""
