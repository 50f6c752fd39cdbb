"""One-off jobs, their deadlines and their used IDs."""
