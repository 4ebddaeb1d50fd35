"""Reads and edits the services' settings files, and finds the node's settings that would have no effect.

systemd silently skips lines that it cannot parse, and keeps only the last of two assignments to a variable. The daemon
never sees the dropped lines, so it cannot report them.
"""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from unibus._machine.variables import CLIENT_NAMES, DAEMON_NAMES, PREFIX, SERVER_NAMES, describe_unknown, find_unknown
from unibus._util.decoding import decode_text
from unibus._util.files import replace
from unibus.errors import InvalidInputError

_ASSIGNMENT = re.compile(r"([A-Za-z_]\w*)\s*=(.*)")
_FIXED = {
    "DATA_DIR": "the service keeps its data in local_files: mount a disk there instead",
    "BUS_AUTH": "the service always enforces access control",
}
_ALSO_READ_BY_CLIENTS = {"DATA_DIR", "NATS_SERVER"}
_NETWORK_VARIABLES = {"HTTPS_PROXY", "HTTP_PROXY", "NO_PROXY", "SSL_CERT_FILE", "SSL_CERT_DIR"}


def decode(data: bytes) -> str:
    """Return the text of a settings file, in whichever form an editor has saved it."""
    return decode_text(data).replace("\r\n", "\n")


def read(path: Path) -> str:
    """Return the text of a settings file, or "" if it does not exist."""
    return decode(path.read_bytes()) if path.exists() else ""


def convert(path: Path) -> bool:
    """Save a settings file as plain UTF-8, which is all that systemd reads. Return whether the file has changed."""
    plain = read(path).encode()
    if not path.exists() or path.read_bytes() == plain:
        return False
    replace(path.resolve(), plain)
    return True


def find_problems(text: str, path: Path, environment: Mapping[str, str]) -> Iterator[str]:
    """Yield a message for each setting that would have no effect on the service.

    This covers the lines of the settings file `text`, and the daemon's variables that are set only in `environment`.
    """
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
    if name != variable and name in SERVER_NAMES:
        return "a node does not read it; see unibus service install server --help"
    return _FIXED.get(name)


def find_missing_network_variables(text: str, environment: Mapping[str, str]) -> list[str]:
    """Return the proxy and CA variables that are set in `environment`, but not in the settings file `text`."""
    in_shell = {name.upper() for name, value in environment.items() if value} & _NETWORK_VARIABLES
    return sorted(name for name in in_shell if not re.search(rf"(?mi)^\s*{name}\s*=", text))


def strip_shell_settings(environment: Mapping[str, str]) -> dict[str, str]:
    """Return a shell's `environment` without the variables that a service gets only from its settings files."""
    return {
        name: value
        for name, value in environment.items()
        if not name.startswith(PREFIX) and name.upper() not in _NETWORK_VARIABLES
    }


def read_variables(text: str) -> dict[str, str]:
    """Return the variables that the settings file `text` sets. As in systemd, a name's last value counts."""
    matches = (_ASSIGNMENT.fullmatch(line.strip()) for line in text.replace("\\\n", "").splitlines())
    return {match[1]: match[2].strip().strip("\"'") for match in matches if match}


def read_setting(text: str, name: str) -> str:
    """Return the value of the variable `name` in the settings file `text`, or "" if it is not set."""
    return read_variables(text).get(name, "")


def write_setting(text: str, name: str, value: str) -> str:
    """Return the settings file `text` with the variable `name` set to `value`. The value must not need quotes."""
    if read_setting(text, name) == value:
        return text
    others = re.sub(rf"(?m)^[ \t]*{name}\s*=.*\n?", "", text).rstrip("\n")
    return f"{others}\n{name}={value}\n".lstrip("\n")


def configure(text: str, path: Path, domain: str, *, tls: bool) -> str:
    """Return the settings file `text`, adjusted for a node behind Caddy (`domain`) or with its own CA (`tls`).

    Raises InvalidInputError if an existing setting conflicts with that choice.
    """
    active = re.sub(r"(?m)^\s*[#;].*", "", text)
    conflicts = {}
    values = {}
    if domain and tls:
        raise InvalidInputError(
            f"Caddy handles TLS for this node: to change that, uninstall the node and remove {path}"
        )
    if domain:
        conflicts[r"UNIBUS_TLS\w*(?==.)|--tls[a-z-]*"] = "with --domain, Caddy handles TLS"
        conflicts[r"--(http-bind|nats-bind|public-url|trusted-proxy)"] = "--domain sets this"
        values = {"HTTP_BIND": "127.0.0.1:8470", "PUBLIC_URL": f"https://{domain}", "TRUSTED_PROXY": "127.0.0.1"}
        if not re.search("UNIBUS_NATS_URL|--nats-url", active):
            values["NATS_BIND"] = "127.0.0.1:4250"
    elif tls:
        conflicts[r"UNIBUS_TLS_(CERT|KEY)(?==.)|--(tls-cert|tls-key)"] = "--tls auto creates its own certificate"
        values = {"TLS": "auto"}
    for pattern, reason in conflicts.items():
        if match := re.search(pattern, active):
            raise InvalidInputError(f"{reason}: remove {match[0]} from {path}")
    for name, value in values.items():
        text = write_setting(text, PREFIX + name, value)
    return text
