"""Runs one machine: the whole server, its systemd units and its nightly backups.

Installed releases of 0.4 treat a release without this directory as older than 0.4.
"""
