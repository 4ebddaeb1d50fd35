"""Signed HTTP requests to a bus's nodes, with retries and failover."""
