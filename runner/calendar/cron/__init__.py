"""Parses cron expressions and finds the times that they match."""
