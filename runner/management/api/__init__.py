"""Request handling for the management API."""
