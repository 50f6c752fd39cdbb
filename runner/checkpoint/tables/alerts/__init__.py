"""Open alerts, and the events that wait for a notification."""
