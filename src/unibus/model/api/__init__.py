"""Request and response bodies of the HTTP API, shared by clients and nodes."""
