"""`fencepost doctor`: diagnoses this host before a first start or during an incident."""
