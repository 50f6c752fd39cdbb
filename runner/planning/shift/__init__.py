"""Plans the occurrences that `shift` moves to business days. See ../DESIGN.md."""
