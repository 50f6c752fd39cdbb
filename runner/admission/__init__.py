"""What workers may ask of the owner: polls, permits, reports, fences (docs/design/architecture.md, On the wire)."""
