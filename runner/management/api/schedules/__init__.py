"""Lists schedules and explains their occurrences."""
