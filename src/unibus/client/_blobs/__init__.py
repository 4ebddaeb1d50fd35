"""Encrypted file transfer. The node never sees a key or plaintext."""
