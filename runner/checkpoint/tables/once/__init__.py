"""The IDs of `once`, and who holds each period."""
