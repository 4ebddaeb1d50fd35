"""Tests for parsing `nodes.env`, including values that a shell or ssh could misinterpret."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.example_cluster import NODES, example_cluster
from tests.support.paths import ROOT
from unibus._util.addresses import format_host
from unibus.crypto.nkeys import encode_seed
from unibus.deploy.cluster.layout import NODES as NODES_FILE
from unibus.deploy.cluster.nodes import parse
from unibus.errors import InvalidInputError
from unibus.server.daemon.config.flags import DEFAULT_NODE_NAME

TEMPLATE = (ROOT / "deploy" / NODES_FILE).read_text()


def parse_error(text: str) -> str:
    with pytest.raises(InvalidInputError) as error:
        parse(text)
    return error.value.message


def with_row(row: str) -> str:
    return f"{NODES}NODE={row}\n"


def test_template_reports_all_placeholders() -> None:
    message = parse_error(TEMPLATE)
    assert message == (
        "replace these placeholders with real values: <MAGNUS_PUBLIC_ADDRESS>, <MAGNUS_WIREGUARD_ADDRESS>, "
        "<HOMER_WIREGUARD_ADDRESS>, <DATARDOS_WIREGUARD_ADDRESS>"
    )


def test_completed_template_is_valid() -> None:
    values = iter(["198.51.100.7", "10.9.0.1", "10.9.0.2", "10.9.0.3"])
    rows = [line for line in TEMPLATE.splitlines() if not line.startswith("#")]
    cluster = parse(re.sub(r"<\w+>", lambda _: next(values), "\n".join(rows)))
    assert [(node.name, str(node.public)) for node in cluster.nodes] == [
        ("magnus", "198.51.100.7"),
        ("homer", "141.94.69.66"),
        ("datardos", "51.91.100.142"),
    ]
    assert (cluster.http_port, cluster.nats_port, cluster.route_port, cluster.replicas) == (8470, 4250, 6250, 3)
    assert cluster.warnings == ()


def test_parses_example() -> None:
    cluster = example_cluster()
    assert cluster.majority == 2
    assert [format_host(node.public) for node in cluster.nodes] == ["192.0.2.1", "homer.example.org", "[2001:db8::3]"]
    assert [node.name for node in cluster.others("homer")] == ["magnus", "datardos"]


@pytest.mark.parametrize(
    ("row", "reason"),
    [
        ("magnus 192.0.2.9 10.9.0.9 root /opt/unibus", "the name magnus appears 2 times"),
        ("next 192.0.2.1 10.9.0.9 root /opt/unibus", "the address 192.0.2.1 appears 2 times"),
        ("next 192.0.2.9 10.9.0.1 root /opt/unibus", "the address 10.9.0.1 appears 2 times"),
        ("next 10.9.0.9 10.9.0.9 root /opt/unibus", "the address 10.9.0.9 appears 2 times"),
        ("next 2001:0db8:0::3 10.9.0.9 root /opt/unibus", "the address 2001:db8::3 appears 2 times"),
        ("next 141.94.69.666 10.9.0.9 root /opt/unibus", "'141.94.69.666' is not a valid IP address or host name"),
        ("next 192.0.2.9 mesh.example root /opt/unibus", "'mesh.example' is not a valid IP address"),
        ("next 0.0.0.0 10.9.0.9 root /opt/unibus", "'0.0.0.0' is not a valid IP address"),
        ("next 192.0.2.9 224.0.0.1 root /opt/unibus", "'224.0.0.1' is not a valid IP address"),
        ("next 192.0.2.9 fe80::1%eth0 root /opt/unibus", "'fe80::1%eth0' is not a valid IP address"),
        ("next 192.0.2.9 10.9.0.9/24 root /opt/unibus", "'10.9.0.9/24' is not a valid IP address"),
        ("next 192.0.2.9 10.9.0.9 root", "not 4 values"),
        ("next 192.0.2.9 10.9.0.9 root /opt/unibus x", "not 6 values"),
        ("Next 192.0.2.9 10.9.0.9 root /opt/unibus", "'Next' is not a valid name"),
        ("../x 192.0.2.9 10.9.0.9 root /opt/unibus", "'../x' is not a valid name"),
        (f"{DEFAULT_NODE_NAME} 192.0.2.9 10.9.0.9 root /opt/unibus", "reserved for a single node"),
        ("next 192.0.2.9 fe80::1 root /opt/unibus", "'fe80::1' is not a valid IP address"),
        # option and command injection
        ("next -oProxyCommand=x 10.9.0.9 root /opt/unibus", "'-oProxyCommand=x' is not a valid IP address"),
        ("next a@b.example 10.9.0.9 root /opt/unibus", "'a@b.example' is not a valid IP address"),
        ("next 192.0.2.9 10.9.0.9 -lroot /opt/unibus", "'-lroot' is not a valid user"),
        ("next 192.0.2.9 10.9.0.9 root;id /opt/unibus", "'root;id' is not a valid user"),
        ("next 192.0.2.9 10.9.0.9 root /opt/$(id)", "is not a valid path"),
        ("next 192.0.2.9 10.9.0.9 root /opt/\"'unibus'\"", "is not a valid path"),
        ("next 192.0.2.9 10.9.0.9 root /opt/uni#bus", "is not a valid path"),
        # unsafe targets for rsync --delete
        ("next 192.0.2.9 10.9.0.9 root /", "is not a valid path"),
        ("next 192.0.2.9 10.9.0.9 root /opt", "is not a valid path"),
        ("next 192.0.2.9 10.9.0.9 root /etc/unibus", "is not a valid path"),
        ("next 192.0.2.9 10.9.0.9 root /opt/../etc", "is not a valid path"),
        ("next 192.0.2.9 10.9.0.9 root opt/unibus", "is not a valid path"),
        # where the service could not run, or could change what root runs
        ("next 192.0.2.9 10.9.0.9 root /home/deploy/unibus", "is not a valid path"),
        ("next 192.0.2.9 10.9.0.9 root /var/tmp/unibus", "is not a valid path"),
        ("next 192.0.2.9 10.9.0.9 root /var/lib/unibus", "is not a valid path"),
        ("next 192.0.2.9 10.9.0.9 root /var/lib/unibus/node", "is not a valid path"),
    ],
)
def test_rejects_invalid_row(row: str, reason: str) -> None:
    assert reason in parse_error(with_row(row))


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("HTTP_PROT=8470", "'HTTP_PROT' is not a known setting"),
        ("export HTTP_PORT=8470", "'export HTTP_PORT' is not a known setting"),
        ("nonsense", "'nonsense' is not a known setting"),
        ("HTTP_PORT=8471", "HTTP_PORT is set twice"),
    ],
)
def test_rejects_unknown_or_duplicate_setting(line: str, reason: str) -> None:
    assert reason in parse_error(NODES + line + "\n")


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("HTTP_PORT=8470", "HTTP_PORT=0", "HTTP_PORT must be a port"),
        ("HTTP_PORT=8470", "HTTP_PORT=65536", "HTTP_PORT must be a port"),
        ("HTTP_PORT=8470", "HTTP_PORT=http", "HTTP_PORT must be a port"),
        ("HTTP_PORT=8470", "HTTP_PORT=٨٤٧٠", "HTTP_PORT must be a port"),
        ("HTTP_PORT=8470", "HTTP_PORT=4250", "must differ"),
        ("HTTP_PORT=8470", "HTTP_PORT=22", "which ssh uses"),
        ("CLUSTER_NAME=example", "CLUSTER_NAME=", "CLUSTER_NAME must be"),
        ("CLUSTER_NAME=example", 'CLUSTER_NAME="example', "CLUSTER_NAME has an unclosed quote"),
        ("KV_REPLICAS=3", "KV_REPLICAS=2", "KV_REPLICAS must be 1, 3 or 5"),
        ("KV_REPLICAS=3", "KV_REPLICAS=5", "at most the number of nodes"),
    ],
)
def test_rejects_invalid_value(old: str, new: str, reason: str) -> None:
    assert reason in parse_error(NODES.replace(old, new))


@pytest.mark.parametrize("form", [r'\1="\2"', r"\1='\2'", r"\1=\2 # it's <MINE>", '\\1="\\2"\t#comment'])
def test_quotes_and_comments_are_read_as_in_a_shell(form: str) -> None:
    plain = NODES + "TRUSTED_PROXY=10.0.0.1 10.0.0.2\nNATS_OPERATOR=\n"
    assert parse(re.sub(r"(?m)^(\w+)=(.*)$", form, plain)) == parse(plain)


def test_reports_all_errors() -> None:
    message = parse_error("HTTP_PORT=0\nNODE=a b\nWHAT=1\n")
    assert all(part in message for part in ("line 3: 'WHAT'", "HTTP_PORT", "line 2: a NODE row needs", "CLUSTER_NAME"))


@pytest.mark.parametrize("rows", ["", "NODE=ada 192.0.2.9 10.9.0.9 root /opt/unibus"])
def test_requires_two_nodes(rows: str) -> None:
    assert "at least two NODE rows" in parse_error(f"CLUSTER_NAME=example\n{rows}")


def test_operator_seed_is_rejected_and_not_shown() -> None:
    seed = encode_seed("U", bytes(32))
    message = parse_error(f"{NODES}NATS_OPERATOR={seed}")
    assert "NATS_OPERATOR must be public" in message
    assert seed not in message


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        (with_row("next 192.0.2.9 10.9.0.9 root /opt/unibus"), "4 nodes tolerate no more failures than 3"),
        (NODES.replace("KV_REPLICAS=3", "KV_REPLICAS=1"), "with KV_REPLICAS=1 the loss of one node"),
        (NODES.replace("10.9.0.1", "9.9.9.9"), "magnus: 9.9.9.9 is a public address"),
        (NODES.replace("10.9.0.1", "127.0.0.1"), "magnus: 127.0.0.1 is a loopback address"),
        (NODES.replace("10.9.0.1", "-"), "magnus has no WireGuard, so all routes use public addresses"),
    ],
)
def test_warnings(text: str, warning: str) -> None:
    (message,) = parse(text).warnings
    assert warning in message


@given(st.text(alphabet="NODE=<>/.-:#\n 019abc$;'\"\\\x00\u202e", max_size=200))
def test_accepted_values_are_shell_safe(text: str) -> None:
    for candidate in (text, f"{NODES}{text}", f"{NODES}NODE={text}"):
        try:
            cluster = parse(candidate)
        except InvalidInputError:
            continue
        for node in cluster.nodes:
            words = f"{node.name}{node.user}{node.path}"
            assert re.fullmatch(r"[A-Za-z0-9._/-]+", words)
