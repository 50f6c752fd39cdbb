"""The deployment rules of cluster version 5, which commands of that version are applied by. Never change them."""
