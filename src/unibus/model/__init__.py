"""The data model shared by client and server: records, reducers and wire formats. No I/O and no clock access."""
