"""Internal typed client of the management API, the base of `fencepost.client.application`. It imports no server code.

`api` and the mutations in `fencepost.models` build typed calls. `sync.Client` and `aio.AsyncClient` send them, both by
the rules in `failover`. `health` evaluates a status response.
"""
