"""Endpoints, deliveries and redeliveries."""
