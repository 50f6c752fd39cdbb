"""Command implementations that use this process's files, streams, clock and environment."""
