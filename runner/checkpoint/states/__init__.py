"""The rules that decide whether work may launch, and which state its attempt and run are in.

Every voter applies these rules to the same commands and must store the same rows. They are therefore pure functions:
the `apply` package loads their input, passes in the time and stores their result.

Start with `attempt`, which allows one permit per attempt. `run` decides whether another attempt follows, and
`occurrence` whether a past scheduled time may get a run. runner/SAFETY.md has the whole argument.
"""
