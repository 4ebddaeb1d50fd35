"""The client library. It does not trust the server, and verifies every record and frame itself."""
