"""The client library. It does not trust the node, and verifies every record and frame itself."""
