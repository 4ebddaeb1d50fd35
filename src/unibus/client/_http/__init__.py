"""Signed HTTP requests to the control plane, with retries and failover."""
