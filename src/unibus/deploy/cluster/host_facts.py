"""A shell script that collects facts about a host, and a strict parser for its untrusted output."""

import re
from dataclasses import dataclass, field

from unibus.deploy.cluster.bundle import PYTHON
from unibus.errors import InvalidInputError

SERVICE = "membershipd-cluster.service"
UNIT_PATH = f"/etc/systemd/system/{SERVICE}"
DATA_DIR = "/var/lib/unibus"

FACTS_SCRIPT = f"""\
set -eu
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
cd / && path=$1 && shift
machine=$(uname -m)
# A 32-bit system can have a 64-bit kernel.
[ "$(getconf LONG_BIT 2>/dev/null)" = 32 ] && machine=32-bit-$machine
echo "machine $machine"
python=$(realpath -q "$(command -v {PYTHON})" || true)
case $python in
"" | /home/* | /root/* | /run/user/*) ;; # the unit hides these directories
*) "$python" -I -B -c 'import ensurepip, venv' 2>/dev/null && echo "python yes" ;;
esac
command -v rsync >/dev/null || echo "lacks rsync"
# A release counts only if it was built for the Python that the host has now.
release=$(readlink "$path/deployed" || true) deployed=$path/deployed/bin/python
if [ "$(realpath -q "$deployed")" = "$python" ] && "$deployed" -I -B -c 'import unibus' 2>/dev/null; then
	echo "release $(basename "${{release%-*}}")"
elif [ -n "$release" ]; then
	echo "replaced python"
fi
[ -d "$path/pending" ] || [ "$release" != "$(readlink "$path/current")" ] && echo "pending yes"
[ -d {DATA_DIR} ] && [ -n "$(ls -A {DATA_DIR})" ] && echo "data yes"
[ -f "$path/installed" ] && echo "installed $(stat -c %Y "$path/installed")"
[ -f "$path/rekeyed" ] && echo "rekeyed $(stat -c %Y "$path/rekeyed")"
[ -d "$path/incoming" ] && echo "interrupted yes"
[ -f "$path/cluster.env" ] && sed -n -E \\
	-e 's/^UNIBUS_(CLUSTER_NAME|NODE_NAME)=([a-z0-9-]+)$/setting \\2 \\1/p' \\
	-e 's/^UNIBUS_HTTP_BIND=.*:([0-9]+)$/setting \\1 HTTP_PORT/p' \\
	-e 's/^UNIBUS_CLUSTER_BIND=.*:([0-9]+)$/setting \\1 ROUTE_PORT/p' "$path/cluster.env"
if [ -d /run/systemd/system ] && systemctl is-active --quiet {SERVICE}; then
	echo "started $(date -d "$(systemctl show -P ActiveEnterTimestamp {SERVICE})" +%s)"
fi
for name in "$@" {UNIT_PATH}; do
	case $name in /*) file=$name ;; *) file=$path/$name ;; esac
	[ -f "$path/pending/${{name##*/}}" ] && file=$path/pending/${{name##*/}}
	[ -f "$file" ] && [ ! -L "$file" ] && echo "sum $(sha256sum <"$file" | cut -d ' ' -f 1) $name"
done
exit 0
"""
"""The script changes nothing. Its arguments are the installation path and the relative names of the files to hash."""

_KINDS = "machine|python|release|replaced|pending|data|installed|rekeyed|interrupted|lacks|setting|started|sum"
_LINE = re.compile(rf"(?P<kind>{_KINDS}) (?P<value>[A-Za-z0-9_.-]+)(?: (?P<name>[A-Za-z0-9_./-]+))?")


@dataclass(frozen=True, slots=True)
class HostFacts:
    """The state of a host.

    Attributes:
        machine: The CPU architecture, with the prefix "32-bit-" on a 32-bit system.
        python: Whether `PYTHON` is installed outside the home directories, and can create virtual environments.
        release: The id of the last deployed bundle, or "" if there is none for this Python.
        has_data: Whether the data directory is non-empty.
        installed_at: Unix time of the last change that needs a restart, by the host's clock, or 0.
        started_at: Unix time at which the service started, or 0 if it is not running.
        digests: Hexadecimal SHA-256 digests by file name.
        rekeyed_at: Unix time at which the cluster secret or the route CA was last replaced, or 0.
        interrupted: Whether an upload is waiting to be installed.
        settings: The installed `CLUSTER_NAME`, `NODE_NAME`, `HTTP_PORT` and `ROUTE_PORT`.
        rsync: Whether rsync is installed.
        pending: Whether a deployed release or settings are waiting for the node's next start.
        python_replaced: Whether the deployed release was built for another Python than today's `PYTHON`.
    """

    machine: str = ""
    python: bool = False
    release: str = ""
    has_data: bool = False
    installed_at: int = 0
    started_at: int = 0
    digests: dict[str, str] = field(default_factory=dict)
    rekeyed_at: int = 0
    interrupted: bool = False
    settings: dict[str, str] = field(default_factory=dict)
    rsync: bool = True
    pending: bool = False
    python_replaced: bool = False


def parse_facts(text: str) -> HostFacts:
    """Parse the output of `FACTS_SCRIPT`.

    Raises:
        InvalidInputError: The output is malformed.
    """
    values: dict[str, str] = {}
    named: dict[str, dict[str, str]] = {"sum": {}, "setting": {}}
    for line in text.splitlines():
        match = _LINE.fullmatch(line)
        if match is None or (match["kind"] in named) != bool(match["name"]):
            raise InvalidInputError(f"unexpected output from the host: {line[:80]!r}")
        kind, value, name = match.groups()
        if kind in named:
            named[kind][name] = value
        else:
            values[kind] = value
    try:
        return HostFacts(
            machine=values.get("machine", ""),
            python="python" in values,
            release=values.get("release", ""),
            has_data="data" in values,
            installed_at=int(values.get("installed", "0")),
            started_at=int(values.get("started", "0")),
            digests=named["sum"],
            rekeyed_at=int(values.get("rekeyed", "0")),
            interrupted="interrupted" in values,
            settings=named["setting"],
            rsync="lacks" not in values,
            pending="pending" in values,
            python_replaced="replaced" in values,
        )
    except ValueError as error:
        raise InvalidInputError("unexpected output from the host: invalid timestamp") from error
