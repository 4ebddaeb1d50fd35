"""Commands for operating a node."""
