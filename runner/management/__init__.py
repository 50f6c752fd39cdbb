"""The management API: translates requests into queries and operations."""
