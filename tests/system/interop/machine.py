"""Detect whether this machine can run the JavaScript client."""

import re
import shutil
import subprocess

NEEDED = (20, 19)
"""Required by the client's dependencies."""


def node_is_here() -> bool:
    """Return whether npm and a recent enough Node.js are on the path."""
    node, npm = shutil.which("node"), shutil.which("npm")
    if node is None or npm is None:
        return False
    told = subprocess.run([node, "--version"], capture_output=True, text=True, check=True).stdout
    return tuple(int(number) for number in re.findall(r"\d+", told)) >= NEEDED
