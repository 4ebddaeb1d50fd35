"""Blob storage: the interface, a file system engine and a JetStream object store engine."""
