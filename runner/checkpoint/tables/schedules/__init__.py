"""Lists of schedules, and what became of their occurrences."""
