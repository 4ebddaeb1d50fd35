"""Authentication and permissions of NATS connections. The policy is injected; the store is never read."""
