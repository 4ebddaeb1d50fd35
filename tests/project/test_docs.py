"""Checks the reference tables and examples against the code, and the links between documents."""

import inspect
import json
import re
from collections.abc import Iterator
from itertools import zip_longest
from pathlib import Path

import aiohttp
import pytest
from scripts import cli_reference

from tests.support.errors import ALL_BY_CODE
from tests.support.node_options import node_options
from tests.support.paths import ROOT
from unibus._errors import BY_CODE, http_status
from unibus.client._signals import rules
from unibus.crypto import frames, httpsig
from unibus.crypto.encoding import transcript
from unibus.errors import VerificationError
from unibus.model import bodies, records, subjects
from unibus.model.api import schemas
from unibus.model.bodies import MAX_ROOM_MEMBERS
from unibus.model.names import is_valid_room_name
from unibus.server.broker.auth import authorizer
from unibus.server.broker.auth.permissions import permissions_for
from unibus.server.broker.connections import traffic
from unibus.server.broker.consumers import manager, registry
from unibus.server.broker.ingest import admission, fair_queue
from unibus.server.broker.process import config
from unibus.server.daemon.main import command
from unibus.server.daemon.node import open_node
from unibus.server.http import relay_memory
from unibus.server.http.limits import BURST_SECONDS, HttpLimits
from unibus.server.http.routes import records as api
from unibus.server.services.authorizer import MAX_ROOMS_PER_CONNECTION
from unibus.server.services.interfaces import Grants

pytestmark = pytest.mark.deadlines("real")

LIMITS = HttpLimits()
REFERENCE = ROOT / "docs" / "reference"
EVENT_PROGRAMS = sorted((ROOT / "examples/events").glob("*.py"))
PROTOCOL = (REFERENCE / "protocol.md").read_text()
DOCUMENTS = sorted([*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md"), *(ROOT / "deploy").rglob("*.md")])


def rows(section: str) -> list[list[str]]:
    """Return the table rows in a section of the protocol reference, without header rows."""
    _, _, rest = PROTOCOL.partition(f"# {section}\n")
    assert rest, section
    lines = re.split(r"^#", rest, maxsplit=1, flags=re.MULTILINE)[0].splitlines()
    cells = []
    for number, line in enumerate(lines):
        is_rule = line.startswith("| ---")
        is_heading = number + 1 < len(lines) and lines[number + 1].startswith("| ---")
        if line.startswith("|") and not is_rule and not is_heading:
            cells.append([cell.strip() for cell in line.strip("|").split("|")])
    return cells


def code_spans(text: str) -> set[str]:
    """Return the contents of all inline code spans."""
    return set(re.findall(r"`([^`]+)`", text))


def test_problem_table() -> None:
    documented = {row[0].strip("`"): (int(row[1]), row[2]) for row in rows("Problems")}
    assert documented == {code: (http_status(error), error.title) for code, error in BY_CODE.items()}


def test_verification_error_table() -> None:
    documented = set().union(*(code_spans(row[1]) for row in rows("Client verification")))
    assert documented == {code for code, error in ALL_BY_CODE.items() if issubclass(error, VerificationError)}


async def test_metric_table(tmp_path: Path) -> None:
    async with (
        open_node(node_options(tmp_path / "data")) as node,
        aiohttp.ClientSession() as session,
        session.get(f"http://127.0.0.1:{node.http_port}/metrics") as response,
    ):
        exported = set(re.findall(r"^# TYPE (\w+)(?<!_created) ", await response.text(), re.MULTILINE))
    table = (REFERENCE / "monitoring.md").read_text().partition("| metric |")[2].partition("\n\n")[0]
    documented = {name for row in table.splitlines()[2:] for name in code_spans(row.split("|")[1])}
    assert documented == exported


def test_option_table() -> None:
    table = (REFERENCE / "configuration.md").read_text().partition("| option |")[2].partition("\n\n")[0]
    documented: dict[str, str | None] = {}
    for row in table.splitlines()[2:]:
        options, defaults = (re.findall(r"`([^`]+)`", cell) for cell in row.split("|")[1:3])
        documented |= zip_longest(options, defaults)
    actual = {option.opts[-1]: option.default for option in command.params}
    assert set(documented) == set(actual) - {"--version", "--cluster-pass"}  # the latter is discouraged
    plain = {name: str(default) for name, default in actual.items() if isinstance(default, str | int)}
    assert {name: default for name, default in documented.items() if default and name in plain}.items() <= plain.items()


@pytest.mark.parametrize(
    ("section", "types"), [("The directory", bodies.DIRECTORY_TYPES), ("Rooms", bodies.ROOM_TYPES)]
)
def test_record_type_tables(section: str, types: dict[str, type[bodies.StrictModel]]) -> None:
    documented = {row[0].strip("`"): code_spans(row[1]) - {"{}"} for row in rows(section)}
    assert documented == {name: set(body.model_fields) for name, body in types.items()}


def test_optional_record_members() -> None:
    for section, types in (("The directory", bodies.DIRECTORY_TYPES), ("Rooms", bodies.ROOM_TYPES)):
        for name, text, *_ in rows(section):
            documented = set(re.findall(r"optional `(\w+)`", text))
            fields = types[name.strip("`")].model_fields
            assert documented == {field for field, info in fields.items() if not info.is_required()}, name


def test_route_table() -> None:
    routes = [f"{route.method} {route.path}" for route in api.routes]
    assert [row[0].strip("`") for row in rows("Routes") if row[0].startswith(("`GET", "`POST"))] == routes


async def test_all_paths_are_documented(tmp_path: Path) -> None:
    async with (
        open_node(node_options(tmp_path / "data")) as node,
        aiohttp.ClientSession() as session,
        session.get(f"http://127.0.0.1:{node.http_port}/openapi.json") as response,
    ):
        served = set((await response.json())["paths"])
    documented = PROTOCOL + (REFERENCE / "protocol-blobs.md").read_text()
    variants = {path: [path.replace("{blob}", name) for name in ("{id}", "{name}")] for path in served}
    assert {
        path
        for path, spellings in variants.items()
        if not any(re.search(rf"{re.escape(spelling)}[`?]", documented) for spelling in spellings)
    } == set()


def test_model_table() -> None:
    documented = {row[0]: code_spans(row[1]) for row in rows("Routes") if not row[0].startswith("`")}
    models = {name: getattr(schemas, name) for name in documented}
    assert documented == {name: set(model.model_fields) for name, model in models.items()}
    used = {
        word
        for row in rows("Routes")
        for cell in row[2:4]
        for word in re.findall(r"[A-Z]\w+(?:View|Page|Request)", cell)
    }
    assert used <= set(documented)


def test_subject_table() -> None:
    builders = {name for name, function in inspect.getmembers(subjects, inspect.isfunction)}
    expected = {
        "room_messages": {subjects.room_messages("<room>", "<user>")},
        "room_signals": {
            subjects.room_signals("<room>", "<user>", "<to>"),
            subjects.room_signals("<room>", "<sender>"),
            subjects.room_signals("<room>", "<sender>", "<user>"),
        },
        "delivery": {subjects.delivery("<user>", "<token>")},
        "control": {subjects.control("<user>", subjects.DELIVER)},
        "events": {subjects.events("<user>")},
        "inbox_prefix": {subjects.inbox_prefix("<user>") + ".>"},
    }
    assert set(expected) == builders
    assert {row[0].strip("`") for row in rows("NATS")} == {*subjects.FLOW_CONTROL}.union(*expected.values())


def test_subject_permissions() -> None:
    granted = permissions_for(Grants("<user>", ("<room>",), ("<room>",)))
    documented = [(row[1], (code_spans(row[1]) or code_spans(row[0])).pop()) for row in rows("NATS")]
    assert {subject for right, subject in documented if right.startswith("publish")} == set(granted.publish)
    assert {subject for right, subject in documented if right.startswith("subscribe")} == set(granted.subscribe)


def test_all_labels_are_documented() -> None:
    layers = (ROOT / "src" / "unibus" / layer for layer in ("crypto", "model"))
    source = "".join(path.read_text() for layer in layers for path in layer.rglob("*.py"))
    labels = set(re.findall(r'"(unibus [a-z ]+ v1)"', source))
    for purpose in (frames.MESSAGE_PURPOSE, frames.signal_purpose("all")):
        labels |= {f"unibus {purpose.name}{part} v1" for part in ("", " key", " signature")}
    assert len(labels) > 5
    documented = PROTOCOL + (REFERENCE / "protocol-blobs.md").read_text()
    assert {label for label in labels if label not in documented} == set()


def test_all_vector_files_are_documented() -> None:
    documented = PROTOCOL + (REFERENCE / "protocol-blobs.md").read_text()
    files = sorted(path.name for path in (ROOT / "tests" / "vectors").glob("*.json"))
    assert files
    assert [name for name in files if f"`{name}`" not in documented] == []


def test_pages_that_the_source_names_exist():
    source = "".join(path.read_text() for path in (ROOT / "src").rglob("*.py"))
    named = set(re.findall(r"docs/[\w/-]+\.md", source))
    assert named
    assert [page for page in named if not (ROOT / page).exists()] == []


def test_readme_figures_are_benchmark_results() -> None:
    results = (ROOT / "docs" / "capacity.md").read_text()
    table = (ROOT / "README.md").read_text().partition("| Workload |")[2].partition("\n\n")[0]
    assert table
    for row in table.splitlines()[2:]:
        _, ours, peer = row.strip("| ").split(" | ")
        unit = ours.split()[-1]
        assert f"| {ours} | {peer.removesuffix(unit)}|" in results


@pytest.mark.parametrize(
    ("guide", "path"),
    [("python.md", "fleet/collect.py"), *(("events.md", f"events/{path.name}") for path in EVENT_PROGRAMS)],
)
def test_guide_shows_the_whole_program(guide: str, path: str) -> None:
    _docstring, _, program = (ROOT / "examples" / path).read_text().partition("\n\n")
    assert f"```python\n{program}```" in (ROOT / "docs/how-to" / guide).read_text()


def test_transcript_example() -> None:
    example = re.search(r"^0000000f[0-9a-f ]+$", PROTOCOL, re.MULTILINE)
    assert example is not None
    assert bytes.fromhex(example[0]) == transcript("unibus frame v1", "ab", b"\x01", 7)


def test_signed_request_example() -> None:
    vectors = json.loads((ROOT / "tests" / "vectors" / "http-signatures.json").read_text())
    [case] = [case for case in vectors["cases"] if case["name"] == "a write with a body"]
    assert all(f"{name}: {value}\n" in PROTOCOL for name, value in case["headers"].items())
    signed = httpsig.parse(*(case["headers"][name] for name in ("Signature-Input", "Signature", "Content-Digest")))
    httpsig.verify(signed, case["method"], case["target_uri"])
    lines = [
        f'"@method": {case["method"]}',
        f'"@target-uri": {case["target_uri"]}',
        f'"content-digest": {signed.digest}',
        f'"@signature-params": {signed.params}',
    ]
    assert "\n```\n" + "\n".join(lines) + "\n```\n" in PROTOCOL


def numbers(text: str) -> list[int]:
    return [int(digits) for digits in re.findall("[0-9]+", text.replace(",", ""))]


@pytest.mark.parametrize(
    ("item", "expected"),
    [
        ("record", [records.DEFAULT_MAX_BYTES, max(records.MAX_BYTES.values())]),
        ("body with a record", [LIMITS.record_body]),
        ("body with a record and sealed keys", [schemas.MAX_REQUEST_BYTES, MAX_ROOM_MEMBERS]),
        ("members of a room", [MAX_ROOM_MEMBERS]),
        ("records, ids or keys in one page", [schemas.MAX_PAGE_SIZE]),
        ("request target", [LIMITS.max_target_bytes]),
        ("each header", [LIMITS.max_header_bytes]),
        ("headers", [LIMITS.max_headers]),
        ("body timeout", [LIMITS.body_timeout]),
        ("request timeout", [LIMITS.request_timeout]),
        ("HTTP connections", [LIMITS.connections, LIMITS.connections // 2]),
        (
            "record appends, blob uploads and blob deletions per user",
            [LIMITS.appends_per_user, LIMITS.append_burst, LIMITS.record_body],
        ),
        ("requests per user", [LIMITS.rate_per_user, LIMITS.rate_per_user * BURST_SECONDS]),
        ("requests per address", [LIMITS.rate_per_address, LIMITS.rate_per_address * BURST_SECONDS]),
        ("signature clock skew", [httpsig.MAX_CLOCK_SKEW]),
        ("frame", [frames.MAX_FRAME_BYTES]),
        ("frames in a session", [frames.MAX_COUNTER]),
        (
            "frames of one user, per node",
            [
                admission.FRAME_RATE,
                admission.FRAME_BURST,
                admission.BYTE_RATE >> 20,
                *numbers(str(fair_queue.USER_PENDING)),
            ],
        ),
        (
            "rejected frames and control requests of one user",
            [admission.FLOOD_RATE, admission.FLOOD_BURST, traffic.BAN_SECONDS],
        ),
        ("rooms per connection", [MAX_ROOMS_PER_CONNECTION]),
        ("signal, request or reply payload", [rules.MAX_SIGNAL_BYTES]),
        ("CONNECT line", [config.MAX_CONTROL_LINE]),
        ("deliveries of one user", [registry.MAX_DELIVERIES_PER_USER, manager.OPEN_RATE, manager.OPEN_BURST]),
        ("NATS connections of one user", [authorizer.MAX_CONNECTIONS_PER_USER]),
        ("buffers of one user's WebSocket connections", [relay_memory.MAX_BYTES_PER_USER >> 20]),
        ("subscriptions of one NATS connection", [config.MAX_SUBSCRIPTIONS]),
        ("tokens in a subscription subject", [config.MAX_SUBJECT_TOKENS]),
        (
            "signals and other unstored messages of one user",
            [traffic.MESSAGE_RATE, traffic.MESSAGE_BURST, traffic.BYTE_RATE >> 20, traffic.BAN_SECONDS],
        ),
        (
            "nats-server memory per user",
            [
                traffic.MAX_USER_MEMORY >> 20,
                traffic.BYTES_PER_SUBSCRIPTION >> 10,
                traffic.BYTES_PER_ROOM >> 10,
                traffic.HIGH_MEMORY_BYTES >> 30,
                traffic.BYTES_PER_SUBSCRIPTION >> 10,
                traffic.MAX_CACHED_SUBJECTS,
                traffic.CLOSING_SECONDS,
                traffic.BAN_SECONDS,
            ],
        ),
        ("NATS logins from one address", [authorizer.LOGIN_RATE, authorizer.LOGIN_BURST]),
        ("auth callout timeout", [config.AUTH_TIMEOUT]),
    ],
)
def test_limit_table(item: str, expected: list[float]) -> None:
    assert numbers(dict(rows("Limits"))[item]) == expected


def test_cli_reference_is_current() -> None:
    assert cli_reference.OUTPUT.read_text("utf-8") == cli_reference.render(), "run `make docs`"


def test_forbidden_room_name_characters() -> None:
    listed = re.search(r"U\+(0000–[0-9A-F, –]+)\.", " ".join(PROTOCOL.split()))
    assert listed is not None
    ranges = (text.split("–") for text in listed[1].split(", "))
    documented = {
        code for first, *last in ranges for code in range(int(first, 16), int(last[0] if last else first, 16) + 1)
    }
    assert documented == {code for code in range(0x110000) if not is_valid_room_name(f"a{chr(code)}a")}


def links() -> Iterator[tuple[Path, str]]:
    for document in DOCUMENTS:
        text = re.sub(r"^```.*?^```", "", document.read_text(), flags=re.MULTILINE | re.DOTALL)
        for target in re.findall(r"\]\(([^)\s]+)\)", text):
            if not re.match(r"[a-z]+:", target):
                yield document, target


def anchors(document: Path) -> set[str]:
    """Return the GitHub-style anchors of all headings."""
    headings = re.findall(r"^#+ (.+)$", document.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_links_resolve() -> None:
    broken = []
    for document, link in links():
        path, _, anchor = link.partition("#")
        target = document.parent / path if path else document
        if not target.exists() or (anchor and anchor not in anchors(target)):
            broken.append(f"{document.relative_to(ROOT)} -> {link}")
    assert broken == []
    assert any(document.name == "protocol.md" for document, _ in links())
