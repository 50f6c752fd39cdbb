"""Reads state that only earlier releases have stored."""
