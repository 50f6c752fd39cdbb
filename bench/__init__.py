"""Benchmarks of Fencepost and comparable systems on the same machine: `make bench`."""
