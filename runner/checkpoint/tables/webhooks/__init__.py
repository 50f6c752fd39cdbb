"""Queues and lists of webhook deliveries."""
