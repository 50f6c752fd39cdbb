"""The cluster listener's API."""
