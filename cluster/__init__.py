"""Raft replication of opaque commands, independent of scheduling. See DESIGN.md in this directory."""
