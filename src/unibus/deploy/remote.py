"""Runs commands on hosts, with ssh and rsync.

Commands are built first and run in one place, so that a dry run shows exactly what would happen. All names in them were
checked by `nodes.parse`. Must never put a secret into a command, nor change a host except by a planned step.
"""

import shlex
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path

from unibus.deploy import layout
from unibus.deploy.bundle import current
from unibus.deploy.deployment import Local, Step, What
from unibus.deploy.hosts import FACTS, SERVICE, UNIT_PATH, HostFacts, parse_facts
from unibus.deploy.material import read_pieces
from unibus.deploy.nodes import Cluster, ClusterNode, bracketed
from unibus.deploy.rollout import Restart, Start
from unibus.deploy.settings import unit_for
from unibus.deploy.staging import SENDING
from unibus.errors import InvalidInputError, UnreachableError, reason_of
from unibus.files import write_new

Run = Callable[[list[str], str], str]
"""Runs a command with this input; its output. Raises Unreachable, with the command's error, if it fails."""

_UNIT_NAME = Path(UNIT_PATH).name
_MODES = "--chmod=D0700,F0600"


@dataclass(frozen=True, slots=True)
class Ssh:
    """How to reach hosts. `config` replaces ssh's own configuration file."""

    config: Path | None = None

    def words(self) -> list[str]:
        """The ssh command with its options. It never asks for a password."""
        config = [] if self.config is None else ["-F", str(self.config)]
        return ["ssh", *config, "-o", "BatchMode=yes", "-o", "ConnectTimeout=10"]

    def on(self, node: ClusterNode, *command: str) -> list[str]:
        """`command` on the node, as root."""
        return [*self.words(), f"{node.user}@{node.public}", shlex.join([*_root(node), *command])]

    def copy(self, source: Path, node: ClusterNode, target: str) -> list[str]:
        """The rsync command that copies the directory `source` to `target` below the node's path."""
        there = f"{node.user}@{bracketed(node.public)}:{node.path}/{target}/"
        as_root = [f"--rsync-path={shlex.join([*_root(node), 'rsync'])}"] if _root(node) else []
        how = ["--recursive", "--checksum", "--delete", "--mkpath", _MODES, *as_root, "-e", shlex.join(self.words())]
        # rsync would take a relative path with a colon for a host, and one with a leading dash for an option.
        local = source.absolute() if ":" in str(source) or str(source).startswith("-") else source
        return ["rsync", *how, f"{local}/", there]


def run(command: list[str], given: str) -> str:
    """Run a command to its end; its standard output. Raises Unreachable."""
    # A host may greet in any encoding; what is no text there is no reason to stop here.
    outcome = subprocess.run(  # noqa: S603 - made above
        command, input=given, capture_output=True, encoding="utf-8", errors="replace", check=False
    )
    if outcome.returncode:
        said = " ".join(outcome.stderr.split())[-300:] or f"status {outcome.returncode}"
        raise UnreachableError(f"{command[0]} did not succeed: {said}")
    return outcome.stdout


def look(cluster: Cluster, ssh: Ssh, run: Run) -> tuple[dict[str, HostFacts], dict[str, str]]:
    """The facts about all nodes that answer, and why the others do not. Changes nothing."""
    found: dict[str, HostFacts] = {}
    silent: dict[str, str] = {}
    for node in cluster.nodes:
        names = [piece.remote for piece in layout.pieces(node.name)]
        try:
            found[node.name] = parse_facts(run(ssh.on(node, "sh", "-s", "--", str(node.path), *names), FACTS))
        except (UnreachableError, InvalidInputError) as error:
            silent[node.name] = error.message
    return found, silent


def local(base: Path, cluster: Cluster) -> Local:
    """What should be installed on all nodes. Raises InvalidInputError if something was not created yet, KeyStoreError."""
    bundle = current(base / layout.BUNDLE)
    if bundle is None:
        raise InvalidInputError("there is no bundle yet: run unibus cluster bundle")
    return Local(bundle, {node.name: _sums(files(base, node)) for node in cluster.nodes})


def files(base: Path, node: ClusterNode) -> dict[str, bytes]:
    """The files for a node besides the bundle, by their names there, with its systemd unit."""
    try:
        unit = (base / layout.UNIT).read_text("utf-8")
    except OSError as error:
        raise InvalidInputError(f"cannot read {base / layout.UNIT}: {reason_of(error)}") from error
    return {**read_pieces(base, node.name), UNIT_PATH: unit_for(node, unit).encode()}


def commands(step: Step, base: Path, bundle: str, files_at: Path, ssh: Ssh) -> list[str]:
    """The command for a step; `files_at` is the directory from `gathered`."""
    path = str(step.node.path)
    match step.what:
        case What.SEND_BUNDLE:
            return ssh.copy(base / layout.BUNDLE, step.node, "incoming/bundle")
        case What.SEND_FILES:
            return ssh.copy(files_at, step.node, "incoming/files")
        case What.INSTALL:
            return ssh.on(step.node, "sh", f"{path}/incoming/files/install-node", path, bundle)


def service(action: Start | Restart, node: ClusterNode, ssh: Ssh) -> list[str]:
    """The command that starts or restarts a node's service."""
    verb = ["enable", "--now"] if isinstance(action, Start) else ["restart"]
    return ssh.on(node, "systemctl", *verb, SERVICE)


@contextmanager
def gathered(base: Path, node: ClusterNode) -> Iterator[Path]:
    """A private directory with everything that is sent to a node besides the bundle; it is deleted afterwards."""
    with tempfile.TemporaryDirectory(dir=base / layout.SECRETS, prefix=SENDING) as name:
        directory = Path(name)
        sent: Mapping[str, bytes] = {
            **{_UNIT_NAME if at == UNIT_PATH else at: content for at, content in files(base, node).items()},
            "install-node": (base / layout.INSTALLER).read_bytes(),
        }
        for at, content in sent.items():
            (directory / at).parent.mkdir(exist_ok=True)
            write_new(directory / at, content)
        yield directory


def _root(node: ClusterNode) -> list[str]:
    return [] if node.user == "root" else ["sudo", "-n"]


def _sums(contents: Mapping[str, bytes]) -> dict[str, str]:
    return {name: sha256(content).hexdigest() for name, content in contents.items()}
