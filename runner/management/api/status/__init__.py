"""The status, metrics and health checks of a voter."""
