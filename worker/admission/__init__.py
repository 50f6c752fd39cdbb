"""The worker's client for the admission API: polls, permits and reports."""
