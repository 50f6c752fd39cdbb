"""Marks required work as outstanding, and stores its resolutions."""
