"""The gateway's HTTP handlers."""
