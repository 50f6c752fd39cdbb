"""The checks of schedules with `once`."""
