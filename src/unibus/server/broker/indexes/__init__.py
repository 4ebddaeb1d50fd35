"""Keeps the subject indexes of the message blocks in memory, so that reading one room skips the other blocks."""
