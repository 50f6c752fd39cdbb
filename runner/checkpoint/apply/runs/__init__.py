"""A run's life: creation, overlap, permits, reports, cancellation and retention."""
