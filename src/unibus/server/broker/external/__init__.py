"""A nats-server that somebody else runs: checked before it is used, and watched."""
