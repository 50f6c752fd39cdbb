"""The rules that only the commands and the state of earlier releases need. Never change them."""
