"""Detects damaged JetStream replicas and rebuilds them from intact ones."""
