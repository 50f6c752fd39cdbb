"""Enforces `once`: at most one run of an `id` launches for a period. See DESIGN.md."""
