"""The ingest service: the only path from the members' account to JetStream."""
