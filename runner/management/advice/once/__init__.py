"""Advice on the periods of `once`."""
