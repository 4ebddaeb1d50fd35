"""Blob IDs, names and manifests.

A manifest is encrypted as a frame of the room, bound to the blob ID. Blob names come from other members and may be used
as file names, so anything that allows path traversal is rejected.
"""

import re
import unicodedata
from typing import Annotated

from pydantic import AfterValidator, ConfigDict, Field

from unibus.crypto.blobs import MAX_PLAINTEXT_BYTES
from unibus.crypto.frames import Purpose
from unibus.errors import InvalidInputError
from unibus.model.bodies import Digest, StrictModel

MAX_MANIFEST_BYTES = 4096
MAX_PART_BYTES = 8 * 2**20
MAX_SIZE = 2**53 - 1
"""The largest integer that every JSON parser reads exactly (RFC 8259 section 6)."""
MAX_NAME_BYTES = 255  # the limit of most file systems
_FORBIDDEN = re.compile(
    r"[/\\\x00-\x1f\x7f-\xa0\xad\u0600-\u0605\u061c\u06dd\u070f\u0890\u0891\u08e2\u1680\u180e\u2000-\u200f\u2028-\u202f"
    r"\u205f-\u206f\u3000\ud800-\uf8ff\ufeff\ufff9-\ufffb\U000110bd\U000110cd\U00013430-\U0001343f\U0001bca0-\U0001bca3"
    r"\U0001d173-\U0001d17a\U000e0000-\U000e007f\U000f0000-\U0010ffff]"
)
"""Path separators and unprintable characters. The list is fixed, so that all Unicode versions agree."""
_INVISIBLE = re.compile(r"[\u00ad\u200b-\u200f\u202a-\u202c\u2060\u2066-\u2069\ufeff\U000e0020-\U000e007f]")
"""Joiners, direction marks and tags, which occur in emoji and right-to-left names. Direction overrides stay invalid."""
_WINDOWS_INVALID = re.compile(r'[<>:"|?*]|[. ]$')
_WINDOWS_DEVICE = re.compile(r"(CON|PRN|AUX|NUL|CONIN\$|CONOUT\$|(COM|LPT)[0-9¹²³]) *(\.|$)", re.IGNORECASE)
MAX_MEDIA_TYPE_LENGTH = 127
_MEDIA_TYPE = r"[\x21-\x7e]+/[\x21-\x7e]+"
_ID = re.compile(r"[A-Za-z0-9_-]{42}[AEIMQUYcgkosw048]")


def check_blob_id(text: str) -> str:
    """Validate a blob ID and return it.

    Raises:
        InvalidInputError: It is not 32 bytes in canonical base64url.
    """
    if not _ID.fullmatch(text):
        raise InvalidInputError("a blob id must be 43 characters of base64url")
    return text


def normalize_blob_name(text: str) -> str:
    """Convert a file name to the form that is stored: NFC, with plain spaces and no invisible characters."""
    visible = _INVISIBLE.sub("", text)
    return unicodedata.normalize("NFC", "".join(" " if unicodedata.category(c) == "Zs" else c for c in visible))


def windows_file_name(name: str) -> str:
    """Change a blob name so that Windows cannot take it for a drive, a device or an alternate data stream."""
    return ("_" if _WINDOWS_DEVICE.match(name) else "") + _WINDOWS_INVALID.sub("_", name)


def check_blob_name(text: str) -> str:
    """Validate a blob name and return it.

    Raises:
        InvalidInputError: It is not 1 to 255 bytes of printable text, or it could act as a path.
    """
    if _FORBIDDEN.search(text) or not 0 < len(text.encode()) <= MAX_NAME_BYTES or text in {".", ".."}:
        raise InvalidInputError(
            f"a blob name must be 1 to {MAX_NAME_BYTES} bytes of printable text without / or \\, and not . or .."
        )
    return text


def check_media_type(text: str) -> str:
    """Validate a media type and return it.

    Raises:
        InvalidInputError: It is too long or not of the form `type/subtype`.
    """
    if len(text) > MAX_MEDIA_TYPE_LENGTH or not re.fullmatch(_MEDIA_TYPE, text):
        raise InvalidInputError(
            f"invalid media type {text[:MAX_MEDIA_TYPE_LENGTH]!r}: expected a value such as image/png"
        )
    return text


def _validate_name(text: str) -> str:
    try:
        return check_blob_name(text)
    except InvalidInputError as error:
        raise ValueError(error.message) from error


BlobName = Annotated[str, AfterValidator(_validate_name)]


def manifest_purpose(blob: str) -> Purpose:
    """Return the frame purpose that binds a manifest to a blob ID."""
    return Purpose("blob manifest", blob)


class BlobManifest(StrictModel):
    """A blob's encrypted metadata. `size` is the plaintext size."""

    model_config = ConfigDict(extra="ignore")

    name: BlobName
    size: Annotated[int, Field(ge=0, le=MAX_PLAINTEXT_BYTES)]
    key: Annotated[Digest, Field(repr=False)]  # same encoding as a digest; not in repr, to keep it out of logs
    media_type: Annotated[str, Field(max_length=MAX_MEDIA_TYPE_LENGTH, pattern=f"^{_MEDIA_TYPE}$")] | None = None
