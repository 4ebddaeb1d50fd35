"""A node's state: the verified cache of the signed logs, the room index, claims and the migration log."""
