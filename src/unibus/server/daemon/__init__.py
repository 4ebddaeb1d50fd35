"""The `unibus-membershipd` process: configuration, wiring and lifecycle."""
