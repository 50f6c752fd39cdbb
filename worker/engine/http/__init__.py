"""The engines for webhooks and remote jobs."""
