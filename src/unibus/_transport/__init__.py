"""aiohttp and nats-py, hardened against hostile peers: the shared HTTP listener and connector, and the NATS client."""
