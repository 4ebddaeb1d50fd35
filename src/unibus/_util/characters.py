"""Spells out the characters that would hide text, reorder it, disguise it, or take long to lay out."""

import re
import unicodedata
from functools import cache
from itertools import groupby

MAX_COMBINING_MARKS = 8  # in a row; Tibetan and Hebrew need up to about six
MAX_QUESTION_CHARS = 1700
MAX_BLANK_COLUMNS = 16  # in a row, in a question: four levels of indentation
MAX_BLANK_LINES = 2  # likewise
_MAX_PASSES = 4
_TAB_COLUMNS = 4  # as on a card and in a terminal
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

# To a shell, an unusual space is part of a word. These ones stand before no `#`, option or path.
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
_MISLEADING_BLANK = re.compile(rf"{_TYPOGRAPHIC_SPACE}|({_UNUSUAL_BLANK}|{_FALSE_CONTINUATION})")
_BLANK_LINES = re.compile(rf"\n(?:[ \t\r]*\n){{{MAX_BLANK_LINES + 1},}}")
_BLANK_RUN = re.compile(r"[ \t]{2,}")
# A combining mark after a space is hardly visible, and makes the `#` that follows it part of a word.
_WITHOUT_BASE = re.compile(r"(?<![0-9A-Za-z\x80-\U0010ffff])[^\x00-\x7f\ufe0f]")
# Wide quotes, and curly ones around a shell's operator, seem to make it harmless.
_CURLY = "‘’‚“”„"
_FALSE_SYNTAX = re.compile(
    r"[\uff02\uff03\uff07\uff3c\uff40\ufe5f\ufe68]"
    rf"|(?<![^\s=])[{_CURLY}](?=[^{_CURLY}\n]*(?:[;|&`]|\$\())"
)
_NOT_ASCII = re.compile(r"[^\x00-\x7f⟨⟩]")
_TOKEN = re.compile(r"\S+")
_ASCII_LETTER = re.compile(r"[A-Za-z]")
_NON_ASCII_WORD = re.compile(r"[^\W\x00-\x7f]+")
_LONE_SYMBOL = re.compile(r"(?<![^\W\x00-\x7f])[^\w\s\x00-\x7f](?![^\W\x00-\x7f])")
_LAST_COMMON_LATIN = "\u017f"  # up to here are the letters and signs of European languages, such as Turkish ı
_PROSE_PUNCTUATION = "‘’‚“”„‹›–—…−′″™№！（），：；？～"


def reveal(text: str) -> str:
    """Replace invisible characters by their code, such as ⟨U+202E⟩, and piles of combining marks by their number."""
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
    return revealed if revealed.isascii() else _limit_marks(revealed)


def _limit_marks(text: str) -> str:
    parts = []
    for combining, chars in groupby(text, _is_combining):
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
    """Reveal a question or a choice, which a person must read as a program would.

    Beyond `reveal`, this spells out direction marks, unusual spaces and characters that pass for ASCII, and replaces
    long runs of blanks by their number, such as ⟨40 spaces⟩. It is idempotent, so both the asker and readers apply it.
    """
    for _ in range(_MAX_PASSES):  # a code changes the context of its neighbours
        revealed = _reveal_question_once(text)
        if revealed == text:
            return text
        text = revealed
    # Only a crafted text gets here. It could need a pass for each of its characters.
    return _reveal_question_once(_NOT_ASCII.sub(lambda match: _spell(match[0]), text))


def _reveal_question_once(text: str) -> str:
    text = _MISLEADING_BLANK.sub(lambda match: _spell(match[0]) if match[1] else match[0], reveal(text))
    text = _BLANK_LINES.sub(_count_blank_lines, text)
    text = _BLANK_RUN.sub(_count_blanks, text)
    text = _WITHOUT_BASE.sub(lambda match: _spell(match[0]) if _is_combining(match[0]) else match[0], text)
    text = _FALSE_SYNTAX.sub(lambda match: _spell(match[0]), text)
    return _TOKEN.sub(lambda match: _spell_lookalikes(match[0]), text)


def _spell(text: str) -> str:
    return "".join(f"⟨U+{ord(char):04X}⟩" for char in text)


def _count_blank_lines(match: re.Match[str]) -> str:
    count = match[0].count("\n") - 1
    return f"\n⟨{count:,} blank lines⟩\n"


def _count_blanks(match: re.Match[str]) -> str:
    run = match[0]
    if len(run.replace("\t", " " * _TAB_COLUMNS)) <= MAX_BLANK_COLUMNS:
        return run
    names = [name for char, name in ((" ", "spaces"), ("\t", "tabs")) if char in run]
    return f" ⟨{len(run):,} {' and '.join(names)}⟩ "


def _spell_lookalikes(token: str) -> str:
    """Spell out what could pass for ASCII in a text without spaces, such as a URL or a Japanese sentence."""
    if token.isascii():
        return token
    words = ("".join(chars) for _, chars in groupby(token, _is_in_cased_word))
    token = "".join(map(_spell_mixed_word, words))
    token = _LONE_SYMBOL.sub(_spell_if_like_ascii, token)
    # Alone, a word such as the Russian "орех" is ordinary. Before ".com", it is not.
    if _ASCII_LETTER.search(token):
        token = _NON_ASCII_WORD.sub(_spell_if_like_ascii, token)
    return token


def _is_in_cased_word(char: str) -> bool:
    """Scripts without case, such as Chinese and Thai, often touch a Latin word, so they count as its end."""
    return _is_cased(char) or char.isdigit() or _is_combining(char)


def _is_cased(char: str) -> bool:
    return unicodedata.category(char) in {"Lu", "Ll", "Lt"}


def _script(letter: str) -> str:
    """Return a name such as CYRILLIC. Styled letters, such as FULLWIDTH and MATHEMATICAL ones, have their own."""
    if letter <= _LAST_COMMON_LATIN:
        return "LATIN"
    return unicodedata.name(letter, "").partition(" ")[0]


def _spell_mixed_word(word: str) -> str:
    scripts = {char: _script(char) for char in word if _is_cased(char)}
    if len(set(scripts.values())) < 2:
        return word
    return "".join(char if scripts.get(char, "LATIN") == "LATIN" else _spell(char) for char in word)


def _spell_if_like_ascii(match: re.Match[str]) -> str:
    return _spell(match[0]) if all(map(_is_like_ascii, match[0])) else match[0]


def _is_like_ascii(char: str) -> bool:
    if char <= _LAST_COMMON_LATIN or char in _PROSE_PUNCTUATION:
        return False
    return unicodedata.normalize("NFKC", char).isascii() or char in _ascii_confusables()


@cache
def _ascii_confusables() -> set[str]:
    from confusable_homoglyphs.confusables import confusables_data  # loading takes 100 ms

    # The library puts marks around right-to-left text.
    return {
        text.strip("\u200e")
        for text, glyphs in confusables_data.items()
        if any(glyph["c"].isascii() for glyph in glyphs)
    }


def trim(text: str) -> str:
    """Remove ordinary blanks and line breaks from both ends. `str.strip` also removes what a program would act on."""
    return text.strip(" \t\r\n")


def excerpt(text: str, length: int) -> str:
    """Reveal the first `length` characters, and add an ellipsis if there are more."""
    ellipsis = "…" if len(text) > length else ""
    return reveal(text[:length]) + ellipsis
