"""Reads the command that an outstanding item offers, from its JSON."""


def command_of(item):
    """Return the command as the manual's script runs it, or None if the item has none."""
    return item["action"]["command"] if "action" in item else None


def unmarked_command_of(item):
    """Return the command as a person types it who leaves out the mark, or None."""
    command = command_of(item)
    return command and command.partition(" --as-of ")[0]
