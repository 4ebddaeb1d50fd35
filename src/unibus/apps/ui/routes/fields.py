"""Types for form fields, which tidy what people type or paste. The library still validates the result."""

import re
import unicodedata
from typing import Annotated

from pydantic import AfterValidator

_LOOPBACK = re.compile(r"(localhost|127(\.\d+){3}|\[::1\])([:/]|$)", re.IGNORECASE)
# Mail programs wrap and quote long lines, so a token continues until a plain word or punctuation.
_TOKEN = re.compile(r"unibus(?:-link)?\d+\.[\w.-]+(?:[\s>]+(?![A-Z]?[a-z]+\.*(?![\w.-]))[\w.-]+)*", re.ASCII)


def _add_scheme(text: str) -> str:
    text = text.strip()
    if not text or "://" in text:
        return text
    scheme = "http" if _LOOPBACK.match(text) else "https"
    return f"{scheme}://{text}"


def _find_token(text: str) -> str:
    tokens = _TOKEN.findall(text)
    return re.sub(r"[\s>]", "", tokens[0]).rstrip(".") if len(tokens) == 1 else text


def _tidy_room_name(text: str) -> str:
    text = text.replace("\ufe0f", "")  # keyboards add this invisible selector to many emoji
    return unicodedata.normalize("NFC", " ".join(text.split()))


Address = Annotated[str, AfterValidator(_add_scheme)]
PastedToken = Annotated[str, AfterValidator(_find_token)]
RoomName = Annotated[str, AfterValidator(_tidy_room_name)]
