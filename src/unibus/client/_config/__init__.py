"""The files that say who and where a client is: identities and profiles."""
