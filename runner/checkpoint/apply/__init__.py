"""The handlers that apply operations. They must be deterministic, because every voter runs them."""
