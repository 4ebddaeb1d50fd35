"""Untrusted text in the log cannot control the terminal."""

import os
import subprocess
import sys

_SCRIPT = """
import structlog
from unibus.server.daemon.logs import configure
configure()
structlog.stdlib.get_logger("unibus").warning("event", line="a\x1b[2J\x9b31m\u202eb", path="/\x1b]0;mine\x07 x")
"""


def test_control_characters_are_escaped() -> None:
    master, slave = os.openpty()
    try:
        subprocess.run([sys.executable, "-c", _SCRIPT], stderr=slave, check=True, timeout=30)
        output = os.read(master, 65_536).decode()
    finally:
        os.close(master)
        os.close(slave)
    assert r"a\x1b[2J\x9b31m\u202eb" in output
    assert "\x1b[2J" not in output
    assert not {"\x9b", "\x07", "\u202e"} & set(output)
