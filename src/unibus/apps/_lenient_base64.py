"""Lenient base64 decoding, for values that other programs encode. Signed data needs `crypto.encoding` instead."""

import binascii


def decode_base64(text: str) -> bytes:
    """Decode base64 or base64url (RFC 4648 sections 4 and 5), with or without padding.

    `base64.urlsafe_b64decode` is no substitute: it warns about `+` and `/`, and will discard them.

    Raises:
        ValueError: The text is not ASCII, or is truncated.
    """
    return binascii.a2b_base64(text.replace("-", "+").replace("_", "/") + "==")
