"""Spells out the characters that would hide text, reorder it, or take long to lay out."""

import re
import unicodedata
from itertools import groupby

MAX_COMBINING_MARKS = 8  # in a row; Tibetan and Hebrew need up to about six
MAX_QUESTION_CHARS = 1700
MAX_BLANK_COLUMNS = 16  # in a row, in a question
MAX_BLANK_LINES = 2  # in a row, in a question
MAX_INDENT_COLUMNS = 64  # at the start of a line, where blanks cannot make the line seem to have ended
_TAB_COLUMNS = 4  # as on a card and in a terminal
_FIRST_EMOJI_BLOCK = "\U0001f000"

# Controls, line separators and Unicode's Default_Ignorable_Code_Point. Surrogates stand for bytes that are not UTF-8.
_INVISIBLE = (
    r"\x00-\x08\x0b-\x1f\x7f-\x9f\xad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200b-\u200f\u2028-\u202e"
    r"\u2060-\u206f\u3164\ud800-\udfff\ufe00-\ufe0f\ufeff\uffa0\ufff0-\ufffc\U0001bca0-\U0001bca3\U0001d173-\U0001d17a"
    r"\U000e0000-\U000e0fff"
)
_VISIBLE_NON_ASCII = rf"[^\x00-\x7f{_INVISIBLE}]"
_LEGITIMATE_SEQUENCE = "|".join(
    [
        r"\r\n",
        rf"{_VISIBLE_NON_ASCII}[\ufe0e\ufe0f]?[\u200c\u200d]?",  # emoji, and joining in Persian and Indic scripts
        r"[0-9#*]\ufe0f\u20e3",  # keycaps
    ]
)
_SUBDIVISION_FLAG = r"\U0001f3f4\U000e0067\U000e0062[\U000e0061-\U000e007a]{3}\U000e007f"
_HIDDEN = re.compile(rf"{_SUBDIVISION_FLAG}|{_LEGITIMATE_SEQUENCE}|([{_INVISIBLE}])")
_RIGHT_TO_LEFT = re.compile(r"[\u05d0-\u05f2\u0620-\u064a\u066e-\u08ff]")
# Joiners, skin tones and four letters also extend the character before them.
_EXTENDERS = "\u200c\u200d\U0001f3fb\U0001f3fc\U0001f3fd\U0001f3fe\U0001f3ff\u0e33\u0eb3\uff9e\uff9f"
_LONG_NON_ASCII_RUN = re.compile(rf"[^\x00-\x7f]{{{MAX_COMBINING_MARKS + 1},}}")  # only these can have too many marks
_DIRECTION_MARKS = "\u061c\u200e\u200f"
# A direction mark within a number reorders its digits. Arabic dates have one before each slash.
_BETWEEN_DIGITS = re.compile(r"(?<=\d)[^\w /\n]+(?=\d)")
_SPELLED_MARKS = {ord(mark): f"⟨U+{ord(mark):04X}⟩" for mark in _DIRECTION_MARKS}

# To a shell, an unusual space is part of a word. These typographic uses are harmless, because the space cannot come
# before a `#`, an option or a path.
_CJK = r"[\u3001-\u30ff\u3400-\u9fff\uac00-\ud7a3\uff01\uff1f]"
_TYPOGRAPHIC_SPACE = "|".join(
    [
        r"(?<=[\w»)])[\xa0\u202f](?=[?!:;»](?![\w/]))",  # French punctuation
        r"(?<=«)[\xa0\u202f](?=\w)",
        r"(?<=\d)[\xa0\u202f](?=\d{3}\b|[%€])",
        rf"(?<={_CJK})\u3000(?={_CJK})",
    ]
)
_UNUSUAL_BLANK = rf"[^\S \t\r\n]|[{_DIRECTION_MARKS}\u2800\U00013441\U00013442\U0001d159]"
_FALSE_CONTINUATION = r"(?<=\\)[ \t\r](?=[ \t\r]*\n)"  # the next line would seem to be part of this command
# The lookahead only saves time: it skips codes such as ⟨U+202E⟩, which can make a text ten times as long.
_MISLEADING_BLANK = re.compile(rf"(?=[^!-~⟨⟩])(?:{_TYPOGRAPHIC_SPACE}|({_UNUSUAL_BLANK}|{_FALSE_CONTINUATION}))")
_BLANK_LINES = re.compile(rf"\n(?:[ \t\r]*\n){{{MAX_BLANK_LINES + 1},}}")
_BLANK_RUN = re.compile(r"(?P<line_start>^[+-]?)?(?P<run>[ \t]{2,})", re.MULTILINE)  # a diff's lines have a sign


def reveal(text: str) -> str:
    """Replace invisible characters by their code, such as ⟨U+202E⟩, and excess combining marks by their count."""
    allowed = _DIRECTION_MARKS if _RIGHT_TO_LEFT.search(text) else ""

    def spell(match: re.Match[str]) -> str:
        char = match[1]
        if char is None or char in allowed:
            return match[0]
        if "\udc80" <= char <= "\udcff":  # a byte that is not valid UTF-8
            return f"⟨0x{ord(char) & 0xFF:02X}⟩"
        return f"⟨U+{ord(char):04X}⟩"

    revealed = _HIDDEN.sub(spell, text)
    if allowed:
        revealed = _BETWEEN_DIGITS.sub(lambda match: match[0].translate(_SPELLED_MARKS), revealed)
    return revealed if revealed.isascii() else _LONG_NON_ASCII_RUN.sub(_limit_marks, revealed)


def _limit_marks(match: re.Match[str]) -> str:
    parts = []
    for combining, chars in groupby(match[0], _is_combining):
        run = "".join(chars)
        excess = len(run) - MAX_COMBINING_MARKS
        if combining and excess > 0:
            run = f"{run[:MAX_COMBINING_MARKS]}⟨+{excess:,} marks⟩"
        parts.append(run)
    return "".join(parts)


def _is_combining(char: str) -> bool:
    category = unicodedata.category(char)
    maybe_new_mark = category == "Cn" and char < _FIRST_EMOJI_BLOCK  # the browser may know a later Unicode version
    return category.startswith("M") or char in _EXTENDERS or maybe_new_mark


def reveal_question(text: str) -> str:
    """Spell out a question or a choice, so that a person sees every character that a program would act on.

    Beyond `reveal`, this spells out direction marks and unusual spaces, and replaces long runs of blanks by their
    number, such as ⟨40 spaces⟩. It is idempotent, so both the asker and readers apply it. It takes linear time.
    """
    text = _MISLEADING_BLANK.sub(lambda match: _spell(match[0]) if match[1] else match[0], reveal(text))
    text = _BLANK_LINES.sub(_count_blank_lines, text)
    return _BLANK_RUN.sub(_count_blanks, text)


def describe_non_ascii(lines: list[str]) -> str | None:
    """Return a warning that names the lines of a revealed block that are not all ASCII, or None if there are none.

    A code such as ⟨40 spaces⟩ counts too, because the command may really contain those brackets.
    """
    numbers = [number for number, line in enumerate(lines, 1) if not line.isascii()]
    if not numbers:
        return None
    affected = set(numbers)
    starts = [number for number in numbers if number - 1 not in affected]
    ends = [number for number in numbers if number + 1 not in affected]
    ranges = [str(start) if start == end else f"{start}-{end}" for start, end in zip(starts, ends, strict=True)]
    noun = "line" if len(numbers) == 1 else "lines"
    return (
        f"The block has non-ASCII characters in {noun} {', '.join(ranges)}. "
        "They can look like ordinary letters, quotes or dashes, but act differently."
    )


def _spell(text: str) -> str:
    return "".join(f"⟨U+{ord(char):04X}⟩" for char in text)


def _count_blank_lines(match: re.Match[str]) -> str:
    count = match[0].count("\n") - 1
    return f"\n⟨{count:,} blank lines⟩\n"


def _count_blanks(match: re.Match[str]) -> str:
    run = match["run"]
    line_start = match["line_start"]
    limit = MAX_BLANK_COLUMNS if line_start is None else MAX_INDENT_COLUMNS
    if len(run.replace("\t", " " * _TAB_COLUMNS)) <= limit:
        return match[0]
    names = [name for char, name in ((" ", "spaces"), ("\t", "tabs")) if char in run]
    return f"{line_start or ''} ⟨{len(run):,} {' and '.join(names)}⟩ "


def trim(text: str) -> str:
    """Remove spaces, tabs and line breaks from both ends.

    `str.strip` would also remove unusual spaces, which a shell treats as part of a word.
    """
    return text.strip(" \t\r\n")


def excerpt(text: str, length: int) -> str:
    """Reveal the first `length` characters, and add an ellipsis if there are more."""
    ellipsis = "…" if len(text) > length else ""
    return reveal(text[:length]) + ellipsis
