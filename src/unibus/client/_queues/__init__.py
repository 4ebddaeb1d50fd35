"""Queue groups: workers share the messages of a room by storing claims in it."""
