"""State that a client persists between runs."""
