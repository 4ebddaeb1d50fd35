"""Builds and runs ssh and rsync commands.

Building is separate from running, so a dry run shows exactly what would happen. All interpolated names were validated
by `nodes.parse`. Commands never contain secrets, and hosts are changed only by planned steps.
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
"""The signature of `run`."""

_UNIT_NAME = Path(UNIT_PATH).name
_MODES = "--chmod=D0700,F0600"


@dataclass(frozen=True, slots=True)
class Ssh:
    """Builds ssh and rsync command lines. `config` replaces the default ssh configuration file."""

    config: Path | None = None

    def words(self) -> list[str]:
        """Return the ssh command and its options. Password prompts are disabled."""
        config = [] if self.config is None else ["-F", str(self.config)]
        return ["ssh", *config, "-o", "BatchMode=yes", "-o", "ConnectTimeout=10"]

    def on(self, node: ClusterNode, *command: str) -> list[str]:
        """Return the ssh command that runs `command` on the node as root."""
        return [*self.words(), f"{node.user}@{node.public}", shlex.join([*_root(node), *command])]

    def copy(self, source: Path, node: ClusterNode, target: str) -> list[str]:
        """Return the rsync command that copies the directory `source` to `target` under the installation path."""
        there = f"{node.user}@{bracketed(node.public)}:{node.path}/{target}/"
        as_root = [f"--rsync-path={shlex.join([*_root(node), 'rsync'])}"] if _root(node) else []
        how = ["--recursive", "--checksum", "--delete", "--mkpath", _MODES, *as_root, "-e", shlex.join(self.words())]
        # rsync would treat a relative path with a colon as a host, and one with a leading dash as an option.
        local = source.absolute() if ":" in str(source) or str(source).startswith("-") else source
        return ["rsync", *how, f"{local}/", there]


def run(command: list[str], given: str) -> str:
    """Run a command and return its standard output.

    Raises:
        UnreachableError: The command failed.
    """
    # A login banner may use any encoding, so decoding must not fail.
    outcome = subprocess.run(  # noqa: S603 - built from validated values
        command, input=given, capture_output=True, encoding="utf-8", errors="replace", check=False
    )
    if outcome.returncode:
        said = " ".join(outcome.stderr.split())[-300:] or f"status {outcome.returncode}"
        raise UnreachableError(f"{command[0]} failed: {said}")
    return outcome.stdout


def look(cluster: Cluster, ssh: Ssh, run: Run) -> tuple[dict[str, HostFacts], dict[str, str]]:
    """Collect facts from all hosts without changing them.

    Returns:
        The facts of the hosts that responded and the errors of those that did not, both by node name.
    """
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
    """Return what should be installed on the nodes.

    Raises:
        InvalidInputError: The bundle or a node's file has not been generated yet.
        KeyStoreError: A secret has unsafe permissions.
    """
    bundle = current(base / layout.BUNDLE)
    if bundle is None:
        raise InvalidInputError("the bundle has not been built: run unibus cluster bundle")
    return Local(bundle, {node.name: _sums(files(base, node)) for node in cluster.nodes})


def files(base: Path, node: ClusterNode) -> dict[str, bytes]:
    """Return a node's generated files and systemd unit, keyed by their remote paths."""
    try:
        unit = (base / layout.UNIT).read_text("utf-8")
    except OSError as error:
        raise InvalidInputError(f"cannot read {base / layout.UNIT}: {reason_of(error)}") from error
    return {**read_pieces(base, node.name), UNIT_PATH: unit_for(node, unit).encode()}


def commands(step: Step, base: Path, bundle: str, files_at: Path, ssh: Ssh) -> list[str]:
    """Return the command for a step. `upload_dir` comes from `stage_upload`."""
    path = str(step.node.path)
    match step.what:
        case What.SEND_BUNDLE:
            return ssh.copy(base / layout.BUNDLE, step.node, "incoming/bundle")
        case What.SEND_FILES:
            return ssh.copy(files_at, step.node, "incoming/files")
        case What.INSTALL:
            return ssh.on(step.node, "sh", f"{path}/incoming/files/install-node", path, bundle)


def service(action: Start | Restart, node: ClusterNode, ssh: Ssh) -> list[str]:
    """Return the command that starts or restarts a node's service."""
    verb = ["enable", "--now"] if isinstance(action, Start) else ["restart"]
    return ssh.on(node, "systemctl", *verb, SERVICE)


@contextmanager
def gathered(base: Path, node: ClusterNode) -> Iterator[Path]:
    """Yield a private temporary directory with a node's files and the installer."""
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
