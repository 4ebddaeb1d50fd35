"""The other servers and daemons of a cluster, as one node sees them."""
