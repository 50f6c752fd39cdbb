"""The worker's durable record of attempts."""
