"""Responses about webhook endpoints and deliveries."""
