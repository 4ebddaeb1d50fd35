"""Extracts the commands from a runbook's fenced code blocks."""

import re

_FENCE = re.compile(r"^```sh\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_COMMENT = re.compile(r"\s+# .*$", re.MULTILINE)


def parse_commands(text: str) -> dict[str, list[str]]:
    """Return the commands by section title, with comments removed and continuation lines joined."""
    sections: dict[str, list[str]] = {}
    for section in text.split("\n## ")[1:]:
        title, _, body = section.partition("\n")
        blocks = (_COMMENT.sub("", block) for block in _FENCE.findall(body))
        if lines := [line for block in blocks for line in re.sub(r"(\||\\)\n\s*", r"\1 ", block).splitlines()]:
            sections[title] = lines
    return sections
