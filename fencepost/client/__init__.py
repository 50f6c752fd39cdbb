"""Typed client of the management API. It imports no server or Linux-only code, and is not yet a public interface.

`api` describes each request and its response type. `sync.Client` and `aio.AsyncClient` send them, both by the rules in
`failover`. `health` evaluates a status response.
"""
