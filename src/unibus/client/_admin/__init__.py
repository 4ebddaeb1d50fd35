"""Administrative operations: backup and storage verification."""
