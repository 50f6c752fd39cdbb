"""Runs past work again: reruns, backfills and the marks that guard them."""
