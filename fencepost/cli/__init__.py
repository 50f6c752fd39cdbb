"""What the modules of `fencepost.commands` share: argument parsing, the `Shell` that they run in, and output."""
