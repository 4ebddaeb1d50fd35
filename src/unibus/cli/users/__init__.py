"""Commands for identities, users and invites."""
