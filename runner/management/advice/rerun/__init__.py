"""The cautions and warnings of reruns, backfills and triggers."""
