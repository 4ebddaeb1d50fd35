"""Runs nats-server and controls access to it: logins, permissions, ingest and consumers.

The broker does not read membership records itself. It asks an `AccessPolicy` for users' rights.
"""
