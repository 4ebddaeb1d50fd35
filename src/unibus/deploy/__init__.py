"""Installs unibus: as one host's services, or as a cluster.

`pins`, `release` and `node_installer` must keep their names. Builds, guides and scripts run them with `python -m`.
"""
