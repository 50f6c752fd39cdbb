"""Generates the documents in `contracts/openapi` from the types and routes that the code uses."""
