"""Reading, validating, writing and importing schedule files."""
