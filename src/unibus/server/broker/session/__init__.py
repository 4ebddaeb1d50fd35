"""A session is one run of nats-server and the services attached to it. The supervisor replaces a failed session."""
