"""Notes on valid definitions that may not do what their author meant. A note never refuses anything.

`schedule.collect_notes` gathers them. The owner returns them with every apply, and `validate` prints them offline.
"""
