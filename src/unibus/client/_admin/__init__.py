"""Administrative operations: backup, storage verification and migration."""
