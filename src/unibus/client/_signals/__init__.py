"""Ephemeral messages that are never stored: signals, requests and replies."""
