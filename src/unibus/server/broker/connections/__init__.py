"""Tracks, limits and disconnects members' connections."""
