"""Sign-in, sessions and protection against forged requests."""
