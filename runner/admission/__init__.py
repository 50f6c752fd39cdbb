"""The workers' API: polls, permits, reports and fences (docs/reference/http-api.md)."""
