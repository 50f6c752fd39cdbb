"""What `shift` stores, and how it survives restores and clock rewinds."""
