"""Rules that only the logs and rows of older cluster versions need. Never change them."""
