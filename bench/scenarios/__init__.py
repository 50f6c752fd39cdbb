"""One module per benchmark scenario, each with a `run` function that prints its results."""
