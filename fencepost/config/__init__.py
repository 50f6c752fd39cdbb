"""Configuration files: their layout, parsing and validation."""
