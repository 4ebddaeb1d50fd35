"""Shared test helpers. They run real daemons and clients; none of unibus is mocked."""
