"""Broker tests against a real nats-server."""
