"""Fetches, verifies and extends the signed logs, the only trusted source of users and rooms."""
