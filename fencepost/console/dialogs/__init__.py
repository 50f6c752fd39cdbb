"""The changes that a user can make: each one's dialog, request and result."""
