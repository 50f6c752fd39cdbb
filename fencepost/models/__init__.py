"""Request and response types of the management API, shared by the server, the client and the OpenAPI document.

Each resource's module holds its types, the `Mutation` of each of its POST routes and its declared CLI commands.

Class names and docstrings are published in `contracts/openapi/management.yaml`. Timestamps are RFC 3339 strings in UTC.
A field whose value is `UNSET` is omitted from the JSON. A new response field must be nullable or have a default, because
older servers do not send it.
"""
