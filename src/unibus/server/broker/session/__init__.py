"""A server session is one run of nats-server and the services attached to it. It is replaced when it fails."""
