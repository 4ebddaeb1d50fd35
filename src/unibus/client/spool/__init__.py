"""Sending through a file that keeps messages until the bus has stored them. The sender uses `connect`."""
