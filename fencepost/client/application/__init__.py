"""The client for applications, exported from `fencepost`. It imports no server or Linux-only code.

`operations` and `retries` hold all the logic, as generators that yield requests and delays. `blocking` and
`asynchronous` only perform that I/O.
"""
