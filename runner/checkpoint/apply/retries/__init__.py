"""Retry lists, and the early end of a retry's wait. `states/retry_backoff.py` has the delays."""
