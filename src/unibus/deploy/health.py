"""Fetches `/healthz` from nodes and decides whether the cluster can tolerate losing one.

A node's certificate must be signed by the client CA, but may have expired. Certificates usually all expire on the same
day, and new ones can only be deployed to a cluster that is known to have quorum. A missing or malformed response never
counts as quorum.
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
_LARGEST = 1 << 20
_AT_ANY_TIME = 0x200000  # OpenSSL flag that the ssl module does not export


@dataclass(frozen=True, slots=True)
class NodeHealth:
    """The result of a health check.

    Attributes:
        reachable: A server with a trusted certificate for the node responded.
        ok: The node reports that it is healthy.
        quorum: The node reports that the cluster has quorum.
        reasons: Why the node is unreachable or unhealthy.
        damaged: The damaged replicas that the node reports.
    """

    reachable: bool = False
    ok: bool = False
    quorum: bool = False
    reasons: tuple[str, ...] = ()
    damaged: tuple[ReplicaStatus, ...] = ()


def judge(status: int, body: bytes) -> NodeHealth:
    """Interpret a response to `GET /healthz`."""
    try:
        health = Health.model_validate_json(body)
    except ValidationError:
        return NodeHealth(reachable=True, reasons=("invalid /healthz response",))
    return NodeHealth(
        reachable=True,
        ok=status == 200 and health.status == "ok",
        quorum=health.store.engine == "kv" and bool(health.store.quorum),
        reasons=tuple(health.reasons),
        damaged=tuple(replica for replica in health.broker.replicas if replica.damaged),
    )


def ask(cluster: Cluster, node: ClusterNode, authority: Path, deadline: float = DEADLINE) -> NodeHealth:
    """Fetch a node's health from its public address. Connection failures are reported in the result.

    Raises:
        InvalidInputError: `ca_file` cannot be loaded.
    """
    try:
        context = trusting(authority)
    except OSError as error:
        raise InvalidInputError(
            f"cannot load {authority}: it must contain the CA that signed the nodes' server certificates"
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
        return NodeHealth(reasons=(f"{where} is unreachable: {str(error) or type(error).__name__}",))
    finally:
        connection.close()


def damage_refusal(health: Mapping[str, NodeHealth], *, ignore: str = "") -> str:
    """Explain why no node may be stopped, or return "" if no replica is damaged except on the node `ignore`."""
    for node in health.values():
        for replica in node.damaged:
            if replica.node != ignore:
                return f'{replica}; wait until it is rebuilt (see "Damaged replicas" in docs/cluster.md)'
    return ""


def can_lose(cluster: Cluster, names: Iterable[str], health: Mapping[str, NodeHealth]) -> bool:
    """Return whether the cluster keeps its quorum without the nodes in `names`, according to the other nodes."""
    leaving = set(names)
    others = [node.name for node in cluster.nodes if node.name not in leaving]
    holding = [name for name in others if health.get(name, NodeHealth()).quorum]
    # A two-node cluster cannot lose either node, so only require that the other one has quorum.
    return len(holding) >= min(cluster.majority, len(others))
