"""The data model shared by client and server: records, their rules and wire formats. No I/O or clock access."""
