"""Commands for operating a cluster."""
