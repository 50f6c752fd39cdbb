"""Launches each permitted attempt at most once and monitors it until it finishes. See DESIGN.md."""
