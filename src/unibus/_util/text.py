"""Makes untrusted text safe to show."""

import unicodedata


def sanitize(text: str) -> str:
    """Replace unprintable characters with backslash escapes."""
    return "".join(
        char if char == " " or unicodedata.category(char)[0] not in "CZ" else ascii(char)[1:-1] for char in text
    )
