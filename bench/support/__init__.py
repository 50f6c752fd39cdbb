"""Clusters, load generators, stub workers and statistics shared by the scenarios."""
