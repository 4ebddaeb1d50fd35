"""Authentication and permissions of NATS connections. Users' rights come from the `AccessPolicy`."""
