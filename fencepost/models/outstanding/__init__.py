"""Work that is late or awaits a decision, and its resolutions."""
