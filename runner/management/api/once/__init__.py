"""Lists and resolves the periods of `once`."""
