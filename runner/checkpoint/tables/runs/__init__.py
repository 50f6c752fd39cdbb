"""Lists and queues of runs and attempts."""
