"""The store's engine for a cluster: logs in one JetStream KV bucket, read from a replica on each node."""
