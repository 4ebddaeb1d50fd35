"""Creating, joining and diagnosing a bus, and accepting a rollback. These use `connect`."""
