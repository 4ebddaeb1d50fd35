"""Quotas, the reserve of disk space and rate limits, and the repairs that they must not refuse."""
