"""What an operator prepares for a cluster: nodes, certificates, settings, the bundle, and their deployment."""
