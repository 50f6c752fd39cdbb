"""The engines that run jobs, and their common interface (`base`)."""
