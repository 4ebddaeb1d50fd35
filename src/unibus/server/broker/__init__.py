"""Runs nats-server and controls access to it: logins, permissions, ingest and consumers. Never reads the store."""
