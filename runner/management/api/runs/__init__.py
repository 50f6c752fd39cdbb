"""Lists, shows and reruns single runs."""
