"""Cryptographic formats and operations: keys, sealing, signatures and frames. Independent of membership rules."""
