"""The data model shared by clients and nodes: records, their rules and wire formats. No I/O or clock access."""
