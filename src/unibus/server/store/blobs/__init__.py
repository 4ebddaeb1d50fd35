"""Encrypted files: the port, and its two engines: files, and JetStream's object store."""
