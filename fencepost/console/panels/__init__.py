"""The rows, charts and summaries that pages are made of."""
