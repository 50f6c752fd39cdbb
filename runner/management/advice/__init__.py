"""Decides what to tell a person who may run past work again, and which command to offer."""
