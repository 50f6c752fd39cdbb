"""Clients of the management API. They import nothing from the runner.

`application` has the public ones. The rest serves them, the CLI and the console:
`api` and the mutations in `fencepost.models` build typed calls. `sync.Client` and `aio.AsyncClient` send them, both by
the rules in `retry_engine`, as the public ones do.
"""
