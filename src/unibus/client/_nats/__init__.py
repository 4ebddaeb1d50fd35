"""The client's NATS connection."""
