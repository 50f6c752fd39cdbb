"""Work that is outstanding, unsuccessful or resolved."""
