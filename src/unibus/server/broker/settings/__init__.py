"""Broker settings as plain values: options, cluster routes, keys and TLS files."""
