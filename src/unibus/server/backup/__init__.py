"""Export, verification and import of a whole bus: backup, restore and migration."""
