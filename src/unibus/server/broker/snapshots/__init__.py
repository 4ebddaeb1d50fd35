"""Exports, checks and imports snapshots of the message stream, for backups and migration."""
