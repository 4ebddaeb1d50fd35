"""The HTTP listener that the daemon, the gateway and the web interface share, with its limits and TLS transport."""
