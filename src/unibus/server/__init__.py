"""The daemon and everything that runs inside it."""
