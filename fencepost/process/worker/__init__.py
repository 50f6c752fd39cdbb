"""Assembles and runs a worker, standalone or inside an application."""
