"""Parses a cluster's description in `nodes.env`, and generates its certificates, settings and bundle."""
