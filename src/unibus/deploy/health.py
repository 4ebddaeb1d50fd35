"""Asks nodes for their health (`/healthz`), and decides whether the cluster can do without one of them now.

A node's certificate must be signed by the client authority, though it may have expired: usually all do on one day, and
new ones could not be sent to nodes that are not believed to have a quorum. An answer may be malformed. No answer, or
one without a word about quorum, must never count as a node with quorum.
"""

import http.client
import ssl
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from pydantic import ValidationError

from unibus.crypto.trust import trusting
from unibus.deploy.nodes import Cluster, ClusterNode, bracketed
from unibus.errors import InvalidInputError
from unibus.model.health import Health
from unibus.model.replicas import ReplicaStatus

DEADLINE = 5.0
"""Seconds that a node has to answer."""
_LARGEST = 1 << 20
_AT_ANY_TIME = 0x200000  # X509_V_FLAG_NO_CHECK_TIME of OpenSSL, which python does not name


@dataclass(frozen=True, slots=True)
class NodeHealth:
    """`answers`: a server with a certificate for it did. `ok` and `quorum`: it says so. `reasons`: why not."""

    answers: bool = False
    ok: bool = False
    quorum: bool = False
    reasons: tuple[str, ...] = ()
    damaged: tuple[ReplicaStatus, ...] = ()


def judge(status: int, body: bytes) -> NodeHealth:
    """The meaning of an HTTP answer to GET /healthz."""
    try:
        health = Health.model_validate_json(body)
    except ValidationError:
        return NodeHealth(answers=True, reasons=("its answer is not that of a node of a cluster",))
    return NodeHealth(
        answers=True,
        ok=status == 200 and health.status == "ok",
        quorum=health.store.engine == "kv" and bool(health.store.quorum),
        reasons=tuple(health.reasons),
        damaged=tuple(replica for replica in health.broker.replicas if replica.damaged),
    )


def ask(cluster: Cluster, node: ClusterNode, authority: Path, deadline: float = DEADLINE) -> NodeHealth:
    """Ask a node for its health, at its public address. That it does not answer is part of the result.

    Raises InvalidInputError if `authority` cannot be used.
    """
    try:
        context = trusting(authority)
    except OSError as error:
        raise InvalidInputError(
            f"nodes are known by {authority}, which cannot be used: put the authority there that signed theirs"
        ) from error
    context.verify_flags |= ssl.VerifyFlags(_AT_ANY_TIME)
    host = str(node.public)
    connection = http.client.HTTPSConnection(host, cluster.http_port, timeout=deadline, context=context)
    try:
        connection.request("GET", "/healthz")
        answer = connection.getresponse()
        return judge(answer.status, answer.read(_LARGEST))
    except (OSError, http.client.HTTPException) as error:
        where = f"{bracketed(node.public)}:{cluster.http_port}"
        return NodeHealth(reasons=(f"{where} does not answer: {str(error) or type(error).__name__}",))
    finally:
        connection.close()


def damage_refusal(health: Mapping[str, NodeHealth], *, ignore: str = "") -> str:
    """Explain why no node may be taken away, or return "" if no replica is damaged except on the node `ignore`."""
    for node in health.values():
        for replica in node.damaged:
            if replica.node != ignore:
                return f'{replica}; wait until it is rebuilt (see "Damaged replicas" in docs/cluster.md)'
    return ""


def can_lose(cluster: Cluster, names: Iterable[str], health: Mapping[str, NodeHealth]) -> bool:
    """Whether the cluster keeps its quorum without the nodes in `names`, according to all others."""
    leaving = set(names)
    others = [node.name for node in cluster.nodes if node.name not in leaving]
    holding = [name for name in others if health.get(name, NodeHealth()).quorum]
    # Of two nodes neither can be lost; what can be asked is that the other one is well.
    return len(holding) >= min(cluster.majority, len(others))
