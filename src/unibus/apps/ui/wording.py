"""How the page words errors. It names its own fields and buttons where the terminal names commands.

See docs/explanation/design/web-interface.md.
"""

from typing import Literal

from unibus._errors import advice_of
from unibus.errors import UnibusError

Audience = Literal["local", "phone", "hosted"]
"""Who reads an error: the user at the computer that runs the interface or on their paired phone, or a hosted user."""
TOO_LONG = "this is too long: send it in parts, or as a file"


def describe_error(error: UnibusError, audience: Audience) -> str:
    """Say what failed and what to do, in the page's terms."""
    advice = advice_of(error)
    wording = advice.remedy.value
    if audience == "hosted":
        return wording.hosted.format(code=error.code)
    text = advice.word(wording.page)
    if audience == "phone" and wording.needs_computer:
        return f"{text} (on your computer)"
    return text
