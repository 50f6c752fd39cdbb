"""Raft for one voter: elections, replication, and the tick that drives them."""
