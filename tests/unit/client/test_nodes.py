"""Node URL parsing, advertised nodes and failover order."""

import pytest
from yarl import URL

from unibus._errors import UnreachableError
from unibus.client._http.failover import RetryState
from unibus.client._http.nodes import MAX_NODES, NodePool, merge_nodes, parse_url, parse_urls
from unibus.errors import InvalidInputError

A, B, C = (URL(f"https://{name}.example/") for name in "abc")
PLAIN = URL("http://10.0.0.1:8470/")


def test_urls_keep_order_without_duplicates() -> None:
    assert parse_urls("https://b.example, https://a.example/,https://b.example") == (B, A)


@pytest.mark.parametrize(
    "text",
    [
        "",
        ",",
        "ftp://a",
        "http://a,",
        "http://a,b",
        "https://a,http://b",
        ",".join(f"http://n{n}" for n in range(MAX_NODES + 1)),
    ],
)
def test_invalid_list_is_rejected(text: str) -> None:
    with pytest.raises(InvalidInputError):
        parse_urls(text)


@pytest.mark.parametrize("host", ["a;id", "a$(id)", "a`id`", "a&id", "a|id", "a'b'", "a b", "a{id}", "[fe80::1%$(id)]"])
def test_shell_metacharacters_are_rejected(host: str) -> None:
    with pytest.raises(InvalidInputError, match="invalid node URL"):
        parse_urls(f"https://a.example,https://{host}:8470")


def test_names_and_addresses_are_accepted() -> None:
    for host in ("node_1.b-c.example", "10.0.0.1", "[::1]", "[fe80::1%eth0]", "bücher.example"):
        assert len(parse_urls(f"https://{host}:8470")) == 1


@pytest.mark.parametrize(
    "advertised",
    [
        "http://b.example",  # a TLS downgrade
        "https://127.0.0.1:8470",
        "https://localhost",
        "https://node.localhost.",
        "https://[::1]:8470",
        "https://0.0.0.0",
        "https://169.254.169.254",
        "https://127.1",
        "https://2130706433",
        "https://0x7f000001",
        "https://0X7F.1",
        "https://0177.0.0.1",
        "https://[::ffff:127.0.0.1]",
        "https://[::ffff:169.254.169.254]",
        "https://user@b.example",
        "https://:secret@b.example",
        "https://b.example/?elsewhere",
        "https://b.example/?x=1",
        "https://b.example/#x",
        "file:///etc/passwd",
        "https://[::1",
        "https://" + "b" * 300,
        "",
        7,
        None,
        ["https://b.example"],
    ],
    ids=str,
)
def test_unsafe_advertised_node_is_ignored(advertised: object) -> None:
    assert merge_nodes([A], [advertised]) == (A,)


def test_advertised_nodes_follow_configured() -> None:
    assert merge_nodes([A, B], ["https://c.example", "https://a.example/"]) == (A, B, C)
    assert merge_nodes([PLAIN], ["http://10.0.0.2:8470"]) == (PLAIN, URL("http://10.0.0.2:8470/"))
    assert merge_nodes([URL("http://127.0.0.1:1/")], ["http://127.0.0.1:2"]) == tuple(
        URL(f"http://127.0.0.1:{port}/") for port in (1, 2)
    )


def test_advertised_nodes_are_limited() -> None:
    nodes = merge_nodes([A, B], [f"https://n{number}.example" for number in range(1000)])
    assert len(nodes) == MAX_NODES
    assert nodes[:2] == (A, B)


def test_failed_node_moves_to_end() -> None:
    nodes = NodePool([A, B, C])
    nodes.demote(A)
    nodes.demote(A)
    assert nodes.current == B
    nodes.demote(C)
    assert nodes.current == B
    nodes.demote(URL("https://unknown.example/"))
    assert len(nodes) == 3


def test_update_keeps_current_and_drops_unlisted() -> None:
    nodes = NodePool([A])
    assert not nodes.can_fail_over
    nodes.update(["https://b.example", "https://c.example"])
    nodes.demote(A)
    assert nodes.current == B
    nodes.update(["https://b.example"])
    assert (nodes.current, len(nodes)) == (B, 2)
    nodes.update([])
    assert (nodes.current, nodes.can_fail_over) == (A, False)


def test_configured_node_has_the_last_word_on_peers() -> None:
    urls = ["https://a.example", "https://b.example"]
    a, b = map(parse_url, urls)
    nodes = NodePool([a])
    nodes.record_peers(b, ["https://evil.example"])
    nodes.record_peers(a, [*urls, "http://c.example", "https://127.0.0.1"])
    assert nodes.peers == {urls[0]: [urls[1]]}

    later, elsewhere = NodePool([a]), NodePool([parse_url("https://new.example")])
    for pool in (later, elsewhere):
        pool.restore_peers(nodes.peers)
    assert (list(later), len(elsewhere)) == ([a, b], 1)
    later.record_peers(a, [])
    assert later.fallback == ()


def test_peer_cannot_empty_or_weaken_the_list() -> None:
    nodes = NodePool([parse_url("https://a.example")])
    nodes.restore_peers({"https://a.example": ["https://b.example", "https://c.example"]})
    nodes.record_peers(parse_url("https://b.example"), [])
    assert nodes.fallback == ("https://b.example", "https://c.example")
    nodes.record_peers(parse_url("https://b.example"), ["https://d.example", "http://e.example", "https://127.0.0.1"])
    assert nodes.fallback == ("https://d.example", "https://b.example")


def test_outage_is_reported_for_the_configured_address() -> None:
    nodes = NodePool([parse_url("https://proxy.example")])
    nodes.update(["https://a.example", "https://b.example"])
    retries = RetryState(nodes)
    for node in nodes:
        retries.record_failure(node, UnreachableError(f"cannot reach {node.host}"))
    assert str(retries.best_error) == "cannot reach proxy.example"
