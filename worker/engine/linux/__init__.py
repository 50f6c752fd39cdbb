"""Evidence from the kernel about processes and containers."""
