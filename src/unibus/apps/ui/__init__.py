"""The web interface: a loopback server that acts as the user, and the page in `static`."""
