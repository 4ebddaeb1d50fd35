"""Detect whether this machine can run the JavaScript client."""

import re
import shutil
import subprocess

MIN_NODE_VERSION = (26,)
"""The version that package.json requires."""


def has_nodejs() -> bool:
    """Return whether npm and a recent enough Node.js are on the path."""
    node, npm = shutil.which("node"), shutil.which("npm")
    if node is None or npm is None:
        return False
    version = subprocess.run([node, "--version"], capture_output=True, text=True, check=True).stdout
    return tuple(int(number) for number in re.findall(r"\d+", version)) >= MIN_NODE_VERSION
