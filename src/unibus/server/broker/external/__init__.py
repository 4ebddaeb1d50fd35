"""Support for an external nats-server, which the daemon verifies and monitors but does not run."""
