"""The Cluster page names every node, also one that has never answered this interface."""

from unibus._errors import UnreachableError
from unibus.admin import NodeHealth
from unibus.apps.ui.views.operations import node_views
from unibus.model.api.health import ClusterStatus, Health, NodeStatus


def answering(name: str, **alive: bool) -> NodeHealth:
    members = [
        NodeStatus(name=member, alive=is_alive, last_seen_seconds=0, version=None, draining=None)
        for member, is_alive in {name: True, **alive}.items()
    ]
    health = Health(status="degraded", node=name, cluster=ClusterStatus(name="bus", nodes=members))
    return NodeHealth(f"https://{name}", health)


def failing(name: str) -> NodeHealth:
    return NodeHealth(f"https://{name}", error=UnreachableError("connection refused"))


def list_cards(*results: NodeHealth, known: tuple[str, ...] = ("a",)) -> list[tuple[str, str | None, bool | None]]:
    names = {f"https://{name}": name for name in known}
    return [(node.name, node.url, node.alive) for node in node_views(results, names) if node.name != "a"]


def test_the_only_dead_node_gets_the_only_failing_url() -> None:
    assert list_cards(answering("a", b=False), failing("b")) == [("b", "https://b", False)]


def test_two_dead_nodes_are_named_without_guessing_their_urls() -> None:
    cards = list_cards(answering("a", b=False, c=False), failing("b"), failing("c"))
    assert cards == [("b", None, False), ("c", None, False)]


def test_a_node_keeps_its_card_when_its_url_is_no_longer_advertised() -> None:
    assert list_cards(answering("a", b=False), known=("a", "b")) == [("b", "https://b", False)]


def test_a_failing_url_stays_if_no_dead_node_explains_it() -> None:
    assert list_cards(answering("a"), failing("b")) == [("https://b", "https://b", None)]
    cards = list_cards(answering("a", b=True, c=True), failing("b"))
    assert cards == [("b", None, True), ("c", None, True), ("https://b", "https://b", None)]
