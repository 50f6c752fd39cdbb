"""The command-line parser, the commands that call the management API, and their output."""
