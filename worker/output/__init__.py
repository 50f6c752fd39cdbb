"""Copies job output to the worker's log, and bounds what is stored."""
