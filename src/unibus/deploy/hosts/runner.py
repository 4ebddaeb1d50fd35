"""Carries out the plans of `deployment` and `rollout` on the hosts."""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field
from pathlib import Path

from unibus._errors import UnreachableError
from unibus.deploy.cluster import layout
from unibus.deploy.cluster.host_facts import DATA_DIR, HostFacts
from unibus.deploy.cluster.nodes import ClusterSpec, NodeSpec
from unibus.deploy.hosts import remote, rollout
from unibus.deploy.hosts.deployment import DEAD_HOST_ADVICE, DeployStep
from unibus.deploy.hosts.health import HealthCheckResult, fetch_node_health
from unibus.errors import ForbiddenError

_POLL_INTERVAL = 1.0
_PROGRESS_NOTE_INTERVAL = 10.0


class HistoryProgress:
    """Notices when a node comes closer to serving its replica. Repeating the same work is not progress."""

    def __init__(self) -> None:
        self._most_done: dict[tuple[str, str], int] = {}  # by node and stage
        self._advanced: dict[str, str] = {}

    def record(self, health: Mapping[str, HealthCheckResult]) -> None:
        """Compare the nodes' reports with their earlier reports."""
        for name, state in health.items():
            history = state.history
            if history and history.stage and history.done > self._most_done.get((name, history.stage), 0):
                self._most_done[name, history.stage] = history.done
                self._advanced[name] = history.progress

    def take_advances(self) -> str:
        """Describe the progress that was recorded since the last call, or return "" if there was none."""
        advanced, self._advanced = self._advanced, {}
        return "; ".join(f"{name}: {progress}" for name, progress in advanced.items())

    def reset(self) -> None:
        """Forget all reports, because a node that restarts begins its stages again."""
        self._most_done.clear()


@dataclass(frozen=True, slots=True)
class ClusterRunner:
    """Runs commands on a cluster's hosts. Methods raise `UnreachableError` if a command fails or a wait times out.

    Attributes:
        base: The deploy directory.
        cluster: The parsed `nodes.env`.
        ssh: Builds the commands.
        apply: If False, steps are reported but not run.
        on_step: Called before each step, with its node, summary and command.
        on_note: Called with the reason for a wait.
        timeout: Seconds to wait for a node that shows no progress.
    """

    base: Path
    cluster: ClusterSpec
    ssh: remote.Ssh
    apply: bool
    on_step: Callable[[NodeSpec, str, list[str]], None]
    on_note: Callable[[str], None]
    timeout: int = 120
    _progress: HistoryProgress = field(default_factory=HistoryProgress)

    def fetch_facts(self) -> dict[str, HostFacts]:
        """Collect the facts of all hosts."""
        facts, errors = remote.collect_facts(self.cluster, self.ssh, remote.run)
        if errors:
            reasons = "; ".join(f"{name}: {error}" for name, error in errors.items())
            raise UnreachableError(
                f"{reasons}; every host must accept ssh, and sudo unless as root, without a prompt; {DEAD_HOST_ADVICE}"
            )
        return facts

    def fetch_health(self) -> dict[str, HealthCheckResult]:
        """Fetch the health of all nodes."""
        ca_file = self.base / layout.CLIENT_CA.certificate
        health = {node.name: fetch_node_health(self.cluster, node, ca_file) for node in self.cluster.nodes}
        self._progress.record(health)
        return health

    def read_bootstrap_token(self) -> str:
        """Read the first node's bootstrap token, which only that node accepts."""
        return remote.run(self.ssh.root_command(self.cluster.nodes[0], "cat", f"{DATA_DIR}/bootstrap-token"), "")

    def install(self, steps: Iterable[DeployStep], bundle: str) -> None:
        """Run deployment steps. The caller must hold the deploy directory's lock."""
        for step in steps:
            unstaged = nullcontext(self.base / layout.SECRETS / "…")
            with remote.stage_upload(self.base, step.node) if self.apply else unstaged as files:
                command = remote.step_command(step, self.base, bundle, files, self.ssh)
                self._run(step.node, f"{step.kind} {', '.join(step.names)}".strip(), command)

    def control(self, verb: remote.ServiceVerb, name: str) -> str:
        """Start, restart, stop or switch back a node, and return the command's output.

        A start or restart has output only if the node switched to a new release or new settings.
        """
        node = self.cluster.node(name)
        try:
            return self._run(node, verb, remote.service_command(verb, node, self.ssh))
        except UnreachableError as error:
            raise UnreachableError(f"{error.message}; {rollout.log_advice(self.cluster, name)}") from error

    def wait(self, get_reason: Callable[[], str]) -> None:
        """Poll until `get_reason` returns no reason to wait. The timeout starts again whenever a node advances."""
        self._progress.reset()
        deadline = time.monotonic() + self.timeout
        next_note = 0.0
        last_summary = ""
        while reason := get_reason():
            if advances := self._progress.take_advances():
                deadline = time.monotonic() + self.timeout
            if time.monotonic() > deadline:
                advice = "fix that or raise --node-timeout, and repeat this command"
                raise UnreachableError(f"{reason}; gave up after {self.timeout} s: {advice}")
            if (summary := reason.partition(":")[0]) != last_summary:  # the details may change with every poll
                last_summary = summary
                self.on_note(f"waiting: {reason}")
            if advances and time.monotonic() >= next_note:
                next_note = time.monotonic() + _PROGRESS_NOTE_INTERVAL
                self.on_note(advances)
            time.sleep(_POLL_INTERVAL)

    def roll(self, *, restart_all: bool = False, started: Sequence[str] = ()) -> bool:
        """Start stopped nodes and restart outdated ones. Return False if a dry run has left something to do.

        A node that switches to a new release or settings, and then does not rejoin the cluster, is switched back.

        Raises:
            ForbiddenError: Continuing is unsafe.
        """
        self.fetch_facts()  # fail before the slower health checks if a host is unreachable
        done = list(started)
        was_healthy = [name for name, state in self.fetch_health().items() if state.ok]
        switched = ""
        while True:
            try:
                action = self._next_action(done, was_healthy, restart_all=restart_all)
            except (ForbiddenError, UnreachableError) as error:
                if not switched or self.fetch_health()[switched].quorum:
                    raise
                raise UnreachableError(
                    f"{error.message}; {switched}: {self.control('switch back', switched)}"
                ) from error
            if isinstance(action, rollout.Finished):
                return True
            if not self.apply:
                self.preview(self.fetch_facts(), restart_all=restart_all)
                return False
            switched = action.node if self._perform(action) else ""
            done.append(action.node)

    def preview(self, facts: Mapping[str, HostFacts], *, restart_all: bool = False) -> None:
        """Report the steps of a rollout in a dry run."""
        for action in rollout.preview(self.cluster, facts, restart_all=restart_all):
            self._perform(action)

    def _next_action(
        self, done: Sequence[str], was_healthy: Sequence[str], *, restart_all: bool
    ) -> rollout.Start | rollout.Restart | rollout.Finished:
        ready: list[rollout.Start | rollout.Restart | rollout.Finished] = []

        def poll() -> str:
            facts = self.fetch_facts()
            health = self.fetch_health()
            action = rollout.next_action(
                self.cluster, facts, health, done, restart_all=restart_all, was_healthy=was_healthy
            )
            if isinstance(action, rollout.Abort):
                raise ForbiddenError(action.reason)
            if isinstance(action, rollout.Wait):
                return action.reason
            ready.append(action)
            return ""

        self.wait(poll)
        return ready[0]

    def _perform(self, action: rollout.Start | rollout.Restart) -> str:
        return self.control("start" if isinstance(action, rollout.Start) else "restart", action.node)

    def _run(self, node: NodeSpec, summary: str, command: list[str]) -> str:
        self.on_step(node, summary, command)
        try:
            return remote.run(command, "") if self.apply else ""
        except UnreachableError as error:
            raise UnreachableError(f"{node.name}: {error.message}") from error
