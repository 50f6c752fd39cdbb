"""Validates definitions and converts them to their stored form."""
