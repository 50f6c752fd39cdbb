"""The checks of a deployment, by topic. Each reads the checkpoint and returns findings."""
