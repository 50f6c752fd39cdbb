"""The command engine, and the keepers that supervise its processes."""
