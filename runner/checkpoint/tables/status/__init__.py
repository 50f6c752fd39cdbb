"""The failures and retries that the status and the metrics report."""
