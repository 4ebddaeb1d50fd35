"""The cluster store engine: logs in one JetStream KV bucket, read from a local replica on each node."""
