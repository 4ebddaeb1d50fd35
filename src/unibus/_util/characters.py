"""Spells out the characters that would hide text, reorder it, or take long to lay out."""

import re
import unicodedata
from itertools import groupby

MAX_COMBINING_MARKS = 8  # in a row; Tibetan and Hebrew need up to about six
_FIRST_EMOJI_BLOCK = "\U0001f000"

# Controls, line separators and Unicode's Default_Ignorable_Code_Point. Surrogates stand for bytes that are not UTF-8.
_INVISIBLE = (
    r"\x00-\x08\x0b-\x1f\x7f-\x9f\xad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200b-\u200f\u2028-\u202e"
    r"\u2060-\u206f\u3164\ud800-\udfff\ufe00-\ufe0f\ufeff\uffa0\ufff0-\ufffc\U0001bca0-\U0001bca3\U0001d173-\U0001d17a"
    r"\U000e0000-\U000e0fff"
)
_VISIBLE_NON_ASCII = rf"[^\x00-\x7f{_INVISIBLE}]"
_NEEDED = "|".join(
    [
        r"\r\n",
        rf"{_VISIBLE_NON_ASCII}[\ufe0e\ufe0f]?[\u200c\u200d]?",  # emoji, and joining in Persian and Indic scripts
        r"[0-9#*]\ufe0f\u20e3",  # keycaps
    ]
)
_SUBDIVISION_FLAG = r"\U0001f3f4\U000e0067\U000e0062[\U000e0061-\U000e007a]{3}\U000e007f"
_HIDDEN = re.compile(rf"{_SUBDIVISION_FLAG}|{_NEEDED}|([{_INVISIBLE}])")
_RIGHT_TO_LEFT = re.compile(r"[\u05d0-\u05f2\u0620-\u064a\u066e-\u08ff]")
# Joiners, skin tones and four letters also extend the character before them.
_EXTENDERS = "\u200c\u200d\U0001f3fb\U0001f3fc\U0001f3fd\U0001f3fe\U0001f3ff\u0e33\u0eb3\uff9e\uff9f"
_DIRECTION_MARKS = "\u061c\u200e\u200f"
# A direction mark within a number reorders its digits. Arabic dates have one before each slash.
_BETWEEN_DIGITS = re.compile(r"(?<=\d)[^\w /\n]+(?=\d)")
_SPELLED_MARKS = {ord(mark): f"⟨U+{ord(mark):04X}⟩" for mark in _DIRECTION_MARKS}


def reveal(text: str) -> str:
    """Replace invisible characters by their code, such as ⟨U+202E⟩, and piles of combining marks by their number."""
    allowed = _DIRECTION_MARKS if _RIGHT_TO_LEFT.search(text) else ""

    def spell(match: re.Match[str]) -> str:
        char = match[1]
        if char is None or char in allowed:
            return match[0]
        return f"⟨0x{ord(char) & 0xFF:02X}⟩" if "\udc80" <= char <= "\udcff" else f"⟨U+{ord(char):04X}⟩"

    revealed = _HIDDEN.sub(spell, text)
    if allowed:
        revealed = _BETWEEN_DIGITS.sub(lambda match: match[0].translate(_SPELLED_MARKS), revealed)
    return revealed if revealed.isascii() else _limit_marks(revealed)


def _limit_marks(text: str) -> str:
    parts = []
    for combining, chars in groupby(text, _is_combining):
        run = "".join(chars)
        excess = len(run) - MAX_COMBINING_MARKS
        parts.append(f"{run[:MAX_COMBINING_MARKS]}⟨+{excess:,} marks⟩" if combining and excess > 0 else run)
    return "".join(parts)


def _is_combining(char: str) -> bool:
    category = unicodedata.category(char)
    maybe_new_mark = category == "Cn" and char < _FIRST_EMOJI_BLOCK  # the browser may know a later Unicode version
    return category.startswith("M") or char in _EXTENDERS or maybe_new_mark


def excerpt(text: str, length: int) -> str:
    """Reveal the first `length` characters, and add an ellipsis if there are more."""
    return reveal(text[:length]) + ("…" if len(text) > length else "")
