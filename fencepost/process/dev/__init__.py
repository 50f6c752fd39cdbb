"""`fencepost dev` and `fencepost up`, which supervise a cluster on one machine."""
