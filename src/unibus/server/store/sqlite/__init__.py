"""The single-node store engine: one SQLite file, synced on every commit."""
