"""A voter's files: raft.db, checkpoint.db, the high-water mark and the page checksums."""
