"""A blob's id, its name, and its manifest, which only members can read. Pure.

A manifest is encrypted like a frame of the room, bound to the blob's id. A blob's name comes from another member and
may become a file's name, so whatever could lead to another directory is refused.
"""

import re
import unicodedata
from typing import Annotated

from pydantic import AfterValidator, Field

from unibus.crypto.blobs import MAX_PLAIN
from unibus.crypto.frames import Purpose
from unibus.errors import InvalidInputError
from unibus.model.bodies import Digest, Strict

MAX_MANIFEST = 4096
"""Bytes of a sealed manifest."""
MAX_PART = 8 * 2**20
"""Bytes of one part of an upload."""
MAX_SIZE = 2**53 - 1
"""What JSON's numbers carry exactly in every language (RFC 8259 section 6)."""
MAX_NAME = 255  # bytes, as for most file systems
_UNPRINTABLE = frozenset({"Cc", "Cf", "Co", "Cs", "Zl", "Zp", "Zs"})
"""Unicode categories. Not Cn, unassigned: a newer Unicode, and so another member, may know that character."""
MAX_TYPE = 127
_TYPE = r"[\x21-\x7e]+/[\x21-\x7e]+"
_ID = re.compile(r"[A-Za-z0-9_-]{42}[AEIMQUYcgkosw048]")


def check_blob_id(text: str) -> str:
    """`text` if it is a blob's id: 32 bytes in canonical base64url. Raises InvalidInputError."""
    if not _ID.fullmatch(text):
        raise InvalidInputError("a blob's id is 43 characters of base64url")
    return text


def check_blob_name(text: str) -> str:
    """`text` if it can name a blob: 1 to 255 bytes, printable, NFC, without separators. Raises InvalidInputError."""
    bad = any(unicodedata.category(c) in _UNPRINTABLE and c != " " for c in text) or set(text) & set("/\\")
    size = len(text.encode("utf-8", "surrogatepass"))
    if bad or not 0 < size <= MAX_NAME or text in {".", ".."} or text != unicodedata.normalize("NFC", text):
        raise InvalidInputError(f"a blob's name is 1 to {MAX_NAME} bytes of printable text without / or \\")
    return text


def check_media_type(text: str) -> str:
    """`text` if it can be a blob's media type. Raises InvalidInputError."""
    if len(text) > MAX_TYPE or not re.fullmatch(_TYPE, text):
        raise InvalidInputError(f"a media type looks like image/png, not {text[:MAX_TYPE]!r}")
    return text


def _valid_name(text: str) -> str:
    try:
        return check_blob_name(text)
    except InvalidInputError as error:
        raise ValueError(error.message) from error


def manifest_purpose(blob: str) -> Purpose:
    """The purpose of the frame that seals the manifest of the blob with that id."""
    return Purpose("blob manifest", blob)


class BlobManifest(Strict):
    """What only members know about a blob: name, plaintext size, key, and media type if given."""

    name: Annotated[str, AfterValidator(_valid_name)]
    size: Annotated[int, Field(ge=0, le=MAX_PLAIN)]
    key: Annotated[Digest, Field(repr=False)]  # 32 bytes in base64url, as a digest is; programs log what they are given
    media_type: Annotated[str, Field(max_length=MAX_TYPE, pattern=f"^{_TYPE}$")] | None = None
