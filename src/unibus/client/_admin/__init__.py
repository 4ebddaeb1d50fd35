"""A bus on its way from one node into a cluster."""
