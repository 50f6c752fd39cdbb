"""Creates runs: scheduled, manual, dependent, backfilled, redelivered and notification runs."""
