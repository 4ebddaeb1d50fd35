"""The other nodes of a cluster, as one node sees them."""
