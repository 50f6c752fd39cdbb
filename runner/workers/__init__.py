"""Worker registry, run assignment and failure detection."""
