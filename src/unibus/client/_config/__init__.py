"""A client's configuration files: identities and profiles."""
