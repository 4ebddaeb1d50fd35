"""Web Push: delivers the messages of rooms to paired browsers."""
