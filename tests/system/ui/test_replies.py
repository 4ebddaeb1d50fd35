"""The page reads a typed reply as the library does. Otherwise it could send an approval as a harmless message."""

import json
import subprocess
from itertools import product

from unibus.apps.ui.server import STATIC
from unibus.client._attention.alerts import COMMANDS
from unibus.model.questions import normalize_reply

PARTS = ["", " ", "\t", "\r\n", "\n", "\xa0", "\ufeff", "\u2028", ".", "!", "?", "Approve", "İ", "ΟΣ", "ẞ"]
REPORT = """
import { readFileSync } from "node:fs";
const texts = JSON.parse(readFileSync(0, "utf8"));
console.log(JSON.stringify({ commands: COMMANDS, replies: texts.map(normalizeReply) }));
"""


def test_page_and_library_agree() -> None:
    texts = ["".join(parts) for parts in product(PARTS, repeat=4)]
    program = (STATIC / "chat/replies.js").read_text("utf-8") + REPORT
    command = ["node", "--input-type=module", "--eval", program]
    page = json.loads(subprocess.check_output(command, input=json.dumps(texts).encode()))
    assert set(page["commands"]) == COMMANDS
    assert page["replies"] == [normalize_reply(text) for text in texts]
