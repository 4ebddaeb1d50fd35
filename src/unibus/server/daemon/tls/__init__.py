"""TLS certificates for client listeners and cluster routes: loading, validation and renewal."""
