"""Cluster deployment: `nodes.env`, certificates, node settings, the installation bundle and rolling restarts."""
