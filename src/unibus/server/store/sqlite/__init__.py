"""The store's engine for one node: logs in one SQLite file, every commit synced."""
