"""Batches, encrypts and publishes messages."""
