"""What the daemon reads in nats-server's own files, or infers about them. Review it at each upgrade of nats-server."""
