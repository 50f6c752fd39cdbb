"""Follows the work that a task hands to threads, executors and processes."""
