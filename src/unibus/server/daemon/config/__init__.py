"""Daemon configuration: `flags` declares and parses the command line, `options` validates it as a whole."""
