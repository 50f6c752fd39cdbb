"""The routes of the management API, with their queries and preconditions; one module per resource."""
