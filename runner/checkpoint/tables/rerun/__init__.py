"""The evidence for advice on running work again."""
