"""Finds the settings in the user service's `membershipd.env` that would have no effect. install.sh runs this module.

systemd skips lines that it cannot parse and keeps the last of two assignments, so the daemon never sees those.
"""

import os
import re
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

from unibus._util.variables import CLIENT_NAMES, DAEMON_NAMES, PREFIX, describe_unknown, find_unknown

_ASSIGNMENT = re.compile(r"([A-Za-z_]\w*)\s*=(.*)")
_FIXED = {
    "DATA_DIR": "the service keeps its data in the checkout's local_files: mount a disk there instead",
    "BUS_AUTH": "the service always enforces access control",
}
_ALSO_READ_BY_CLIENTS = {"DATA_DIR", "NATS_SERVER"}


def find_problems(text: str, path: Path, environment: Mapping[str, str]) -> Iterator[str]:
    """Yield one message for each ineffective line of the file, or daemon setting in the installer's `environment`."""
    values: dict[str, str] = {}
    for line in map(str.strip, text.replace("\\\n", "").splitlines()):
        if not line or line[0] in "#;":
            continue
        if (match := _ASSIGNMENT.fullmatch(line)) is None:
            yield f"{path}: the line that starts with {re.split('[ =]', line)[0]!r} must have the form NAME=VALUE"
            continue
        if problem := "it is set twice: keep one line" if match[1] in values else _check_name(match[1]):
            yield f"{path}: {match[1]} has no effect: {problem}"
        values[match[1]] = match[2].strip().strip("\"'")
    for name, similar in find_unknown(values).items():
        yield f"{path}: {describe_unknown(name, similar)}"
    for name in sorted(PREFIX + name for name in (DAEMON_NAMES | {"MEMBERSHIPD_FLAGS"}) - _ALSO_READ_BY_CLIENTS):
        if environment.get(name) and environment[name] != values.get(name):
            yield f"the service does not inherit {name} from this shell: unset it, and set it in {path}"


def _check_name(variable: str) -> str | None:
    name = variable.removeprefix(PREFIX)
    if variable in DAEMON_NAMES:
        return f"did you mean {PREFIX}{variable}?"
    if name != variable and name in CLIENT_NAMES:
        return "only clients read it; remove it"
    return _FIXED.get(name)


if __name__ == "__main__":
    _path = Path(sys.argv[1])
    _problems = list(find_problems(_path.read_text(errors="replace") if _path.exists() else "", _path, os.environ))
    sys.exit("\n".join(f"install.sh: {problem}" for problem in _problems) or None)
