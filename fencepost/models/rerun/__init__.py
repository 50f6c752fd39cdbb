"""The verdicts and marks of commands that run past work."""
