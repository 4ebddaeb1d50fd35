"""Administrative operations: users, invites, backups, storage verification and nodes."""
