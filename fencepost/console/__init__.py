"""The web console: a client of the management API that acts with each signed-in user's credential."""
