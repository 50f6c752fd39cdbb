"""Chooses the voter for each request of a client, worker or console.

`selector` decides, without I/O. `aio` and `threads` send its probes, and interrupt the requests that it abandons.
"""
