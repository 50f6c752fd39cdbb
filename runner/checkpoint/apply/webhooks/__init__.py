"""Webhook endpoints and redeliveries."""
