"""Turns delivered frames into verified, ordered and deduplicated messages."""
