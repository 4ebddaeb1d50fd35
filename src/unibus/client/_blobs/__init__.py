"""Encrypted file transfer. The server never sees a key or plaintext."""
