"""What workers may ask of the owner: polls, permits, reports, fences (docs/reference/http-api.md)."""
