"""Request and response bodies of the HTTP API, shared by client and server."""
