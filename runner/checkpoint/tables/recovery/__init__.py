"""What attestations, restores and clock rewinds read."""
