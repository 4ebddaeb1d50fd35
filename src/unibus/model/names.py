"""Which texts are valid names: handles, nodes, room ids, room names, delivery tokens.

Names become parts of subjects, file names and URLs. Only characters that are safe there, and cannot be mistaken for
others, are accepted. A name is never normalized: it is valid as it is, or refused.
"""

import re
import unicodedata

from unibus.errors import InvalidInputError

HANDLE = re.compile(r"[a-z0-9][a-z0-9._-]{0,31}")
ROOM_ID = re.compile(r"[a-z2-7]{26}")
TOKEN = re.compile(r"[A-Za-z0-9_-]{22,43}")
NODE = re.compile(r"[a-z][a-z0-9-]{0,62}")
"""A node's name, or a cluster's."""
MAX_ROOM_NAME = 64


def check_handle(text: str) -> str:
    """`text` if it is a handle. Raises InvalidInputError."""
    if not HANDLE.fullmatch(text):
        raise InvalidInputError("a handle is 1 to 32 of a-z 0-9 . _ - and starts with a letter or a digit")
    return text


def check_room_id(text: str) -> str:
    """`text` if it is a room id: 26 characters of base32 in lower case. Raises InvalidInputError."""
    if not ROOM_ID.fullmatch(text):
        raise InvalidInputError("a room id is 26 characters of a-z and 2-7")
    return text


def check_token(text: str) -> str:
    """`text` if it is a delivery token: at least 128 random bits in base64url. Raises InvalidInputError."""
    if not TOKEN.fullmatch(text):
        raise InvalidInputError("a token is 22 to 43 characters of base64url")
    return text


# What could hide, reorder or break a line in a terminal or page: controls, soft hyphen, zero-width and bidirectional
# marks, line and paragraph separators, byte order mark, interlinear and tag characters, surrogates.
_UNSHOWABLE = re.compile(
    "[\x00-\x1f\x7f-\x9f\xad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200b-\u200f\u2028-\u202e\u2060-\u206f\u3164"
    "\ud800-\udfff\ufe00-\ufe0f\ufeff\uffa0\ufff0-\uffff\U000e0000-\U000e0fff]"
)


def room_name_stands(text: str) -> bool:
    """Whether a room's log may contain this name.

    It uses a fixed list of code points, and not Unicode's categories, which change with every edition: all versions and
    languages must decide alike, for ever.
    """
    return 0 < len(text) <= MAX_ROOM_NAME and text == text.strip(" ") and not _UNSHOWABLE.search(text)


def check_room_name(text: str) -> str:
    """`text`, if people may give a room this name: 1 to 64 printable characters, in NFC, without outer blanks.

    Stricter than `room_name_stands`. Control, format and unassigned characters are refused, and so is anything that
    looks like a room's id, because a room can be called by either. Raises InvalidInputError.
    """
    bad = any(unicodedata.category(c)[0] in "CZ" and c != " " for c in text)
    if not room_name_stands(text) or bad or text != unicodedata.normalize("NFC", text):
        raise InvalidInputError(f"a room's name is 1 to {MAX_ROOM_NAME} printable characters without outer blanks")
    if ROOM_ID.fullmatch(text):
        raise InvalidInputError("a room's name is not of the form of a room's id, 26 characters of a-z and 2-7")
    return text
