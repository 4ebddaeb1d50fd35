"""What docs/protocol.md says of the wire is what the code puts there, and links between documents lead somewhere.

Tables are compared with the code's own tables, so that a new error, record type, route or subject fails here until it
is written down. Whether the prose around them is right, no test can tell.
"""

import inspect
import json
import re
import secrets
import time
from collections.abc import Iterator
from itertools import zip_longest
from pathlib import Path

import aiohttp
import pytest

from tests.integration.server.services.harness import open_services
from tests.support.node_options import node_options
from tests.support.paths import ROOT
from unibus.client._reading import validator
from unibus.client._signals import rules
from unibus.crypto import frames, httpsig, jws, sealing
from unibus.crypto.encoding import transcript
from unibus.crypto.nats_login import ROOMS_PREFIX
from unibus.errors import BY_CODE, UnibusError
from unibus.model import bodies, subjects
from unibus.model.api import schemas
from unibus.model.api.problem import from_problem, to_problem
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
from unibus.server.http.auth import Authenticator
from unibus.server.http.limits import BURST_SECONDS, HttpLimits
from unibus.server.http.nonces import ServerNonces
from unibus.server.http.routes import records as api
from unibus.server.services import authorizer as gate
from unibus.server.services import membership
from unibus.server.services.claims import ClaimService
from unibus.server.services.interfaces import Grants

LIMITS = HttpLimits()
PROTOCOL = (ROOT / "docs" / "protocol.md").read_text()
DOCUMENTS = sorted([*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md"), *(ROOT / "deploy").rglob("*.md")])


def rows(section: str) -> list[list[str]]:
    """The cells of all table rows below the heading `section`, headings of tables left out."""
    _, _, rest = PROTOCOL.partition(f"# {section}\n")
    assert rest, section
    lines = re.split(r"^#", rest, maxsplit=1, flags=re.MULTILINE)[0].splitlines()
    found = []
    for number, line in enumerate(lines):
        is_rule = line.startswith("| ---")
        is_heading = number + 1 < len(lines) and lines[number + 1].startswith("| ---")
        if line.startswith("|") and not is_rule and not is_heading:
            found.append([cell.strip() for cell in line.strip("|").split("|")])
    return found


def names(text: str) -> set[str]:
    """What stands in backquotes in `text`."""
    return set(re.findall(r"`([^`]+)`", text))


def travels(error: type[UnibusError]) -> bool:
    """Whether a client takes the problem of this error for this error."""
    problem = json.dumps(to_problem(error())).encode()
    return type(from_problem(error.status, problem)) is error


def test_every_error_that_travels_stands_in_the_table_of_problems_and_no_other() -> None:
    told = {row[0].strip("`"): (int(row[1]), row[2]) for row in rows("Problems")}
    assert told == {code: (error.status, error.title) for code, error in BY_CODE.items() if travels(error)}


def test_every_error_that_a_client_finds_in_the_server_stands_in_the_trust_rules() -> None:
    told = set().union(*(names(row[1]) for row in rows("Trust rules of a client")))
    untrusted = BY_CODE["verification-failed"]
    assert told == {code for code, error in BY_CODE.items() if issubclass(error, untrusted)}


async def test_every_metric_stands_in_the_table_of_metrics_and_no_other(tmp_path: Path) -> None:
    async with (
        open_node(node_options(tmp_path / "data")) as node,
        aiohttp.ClientSession() as session,
        session.get(f"http://127.0.0.1:{node.http_port}/metrics") as answer,
    ):
        shown = set(re.findall(r"^# TYPE (\w+)(?<!_created) ", await answer.text(), re.MULTILINE))
    table = (ROOT / "docs" / "operations.md").read_text().partition("| metric |")[2].partition("\n\n")[0]
    told = {name for row in table.splitlines()[2:] for name in names(row.split("|")[1])}
    assert told == shown


def test_every_option_of_the_daemon_stands_in_the_table_of_options_with_its_default() -> None:
    table = (ROOT / "docs" / "operations.md").read_text().partition("| option |")[2].partition("\n\n")[0]
    told: dict[str, str | None] = {}
    for row in table.splitlines()[2:]:
        options, defaults = (re.findall(r"`([^`]+)`", cell) for cell in row.split("|")[1:3])
        told |= zip_longest(options, defaults)
    known = {option.opts[-1]: option.default for option in command.params}
    assert set(told) == set(known) - {"--version", "--cluster-pass"}  # the latter is better not used
    plain = {name: str(default) for name, default in known.items() if isinstance(default, str | int)}
    assert {name: default for name, default in told.items() if default and name in plain}.items() <= plain.items()


@pytest.mark.parametrize(
    ("section", "types"), [("The directory", bodies.DIRECTORY_TYPES), ("Rooms", bodies.ROOM_TYPES)]
)
def test_every_record_type_stands_in_its_table_with_its_members(
    section: str, types: dict[str, type[bodies.StrictModel]]
) -> None:
    told = {row[0].strip("`"): names(row[1]) - {"{}"} for row in rows(section)}
    assert told == {name: set(body.model_fields) for name, body in types.items()}


def test_optional_members_of_records_are_called_so() -> None:
    for section, types in (("The directory", bodies.DIRECTORY_TYPES), ("Rooms", bodies.ROOM_TYPES)):
        for name, text, *_ in rows(section):
            told = set(re.findall(r"optional `(\w+)`", text))
            fields = types[name.strip("`")].model_fields
            assert told == {field for field, info in fields.items() if not info.is_required()}, name


async def test_every_route_stands_in_the_table_of_routes_and_no_other(tmp_path: Path) -> None:
    async with open_services(tmp_path / "unibus.db") as node:
        claims = ClaimService(node.store, node.cache)
        nonces = ServerNonces(secrets.token_bytes, time.monotonic)
        users = Authenticator(claims, nonces, bus_id=node.queries.bus_id, is_user=lambda _: False, clock=time.time)
        served = api.RecordsApi(
            users,
            users,
            node.membership,
            node.queries,
            node.authorizer,
            lambda: api.NatsEndpoint(None, 4250),
            time.time,
        )
        routes = [f"{route.method} {route.path}" for route in served.operations()]
    assert [row[0].strip("`") for row in rows("Routes") if row[0].startswith(("`GET", "`POST"))] == routes


async def test_every_address_that_is_served_is_told(tmp_path: Path) -> None:
    async with (
        open_node(node_options(tmp_path / "data")) as node,
        aiohttp.ClientSession() as session,
        session.get(f"http://127.0.0.1:{node.http_port}/openapi.json") as answer,
    ):
        served = set((await answer.json())["paths"])
    told = PROTOCOL + (ROOT / "docs" / "protocol-blobs.md").read_text()
    ways = {path: [path.replace("{blob}", name) for name in ("{id}", "{name}")] for path in served}
    assert {
        path for path, written in ways.items() if not any(re.search(rf"{re.escape(way)}[`?]", told) for way in written)
    } == set()


def test_every_model_of_the_routes_is_told_with_its_members() -> None:
    told = {row[0]: names(row[1]) for row in rows("Routes") if not row[0].startswith("`")}
    wanted = {name: getattr(schemas, name) for name in told}
    assert told == {name: set(model.model_fields) for name, model in wanted.items()}
    used = {
        word
        for row in rows("Routes")
        for cell in row[2:4]
        for word in re.findall(r"[A-Z]\w+(?:View|Page|Request)", cell)
    }
    assert used <= set(told)


def test_every_subject_is_told() -> None:
    makers = {name for name, function in inspect.getmembers(subjects, inspect.isfunction)}
    said = {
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
    assert set(said) == makers
    assert {row[0].strip("`") for row in rows("The bus")} == {subjects.FLOW_CONTROL}.union(*said.values())


def test_the_table_of_subjects_is_what_a_connection_may_touch() -> None:
    granted = permissions_for(Grants("<user>", ("<room>",), ("<room>",)))
    told = [(row[1], (names(row[1]) or names(row[0])).pop()) for row in rows("The bus")]
    assert {subject for right, subject in told if right.startswith("publish")} == set(granted.publish)
    assert {subject for right, subject in told if right.startswith("subscribe")} == set(granted.subscribe)


def test_every_label_of_what_goes_over_the_wire_is_told() -> None:
    layers = (ROOT / "src" / "unibus" / layer for layer in ("crypto", "model"))
    source = "".join(path.read_text() for layer in layers for path in layer.rglob("*.py"))
    labels = set(re.findall(r'"(unibus [a-z ]+ v1)"', source))
    for purpose in (frames.MESSAGE_PURPOSE, frames.signal_purpose("all")):
        labels |= {f"unibus {purpose.name}{part} v1" for part in ("", " key", " signature")}
    assert len(labels) > 5
    told = PROTOCOL + (ROOT / "docs" / "protocol-blobs.md").read_text()
    assert {label for label in labels if label not in told} == set()


def test_every_file_of_vectors_is_named() -> None:
    told = PROTOCOL + (ROOT / "docs" / "protocol-blobs.md").read_text()
    files = sorted(path.name for path in (ROOT / "tests" / "vectors").glob("*.json"))
    assert files
    assert [name for name in files if f"`{name}`" not in told] == []


def test_every_decision_stands_in_their_list() -> None:
    folder = ROOT / "docs" / "decisions"
    told = re.findall(r"\]\((\d{4}[^)]*)\)", (folder / "README.md").read_text())
    assert sorted(told) == sorted(path.name for path in folder.glob("[0-9]*.md"))


def test_the_example_of_a_transcript_is_one() -> None:
    example = re.search(r"^0000000f[0-9a-f ]+$", PROTOCOL, re.MULTILINE)
    assert example is not None
    assert bytes.fromhex(example[0]) == transcript("unibus frame v1", "ab", b"\x01", 7)


def test_the_example_of_a_signed_request_is_that_of_the_vectors() -> None:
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


@pytest.mark.parametrize(
    ("what", "value"),
    [
        ("record", f"{jws.MAX_BYTES:,} bytes"),
        ("card in a record", "4,096 characters"),
        ("body with a record", f"{LIMITS.record_body:,} bytes"),
        ("body with a record and sealed keys", f"{LIMITS.sealed_body:,} bytes, {MAX_ROOM_MEMBERS:,} sealed keys"),
        ("members of a room", f"{MAX_ROOM_MEMBERS:,}, revoked ones included until they are removed"),
        ("records, ids or keys in one page", f"{schemas.MAX_PAGE_SIZE}"),
        ("address without scheme and host", f"{LIMITS.target:,} bytes"),
        ("each header", f"{LIMITS.header:,} bytes"),
        ("headers", f"{LIMITS.headers}"),
        ("time for a body to arrive", f"{LIMITS.body_seconds:g} s"),
        ("time from headers to answer", f"{LIMITS.request_seconds:g} s"),
        ("HTTP connections", f"{LIMITS.connections}, {LIMITS.connections // 2} from one address"),
        (
            "records appended, and blobs stored or deleted, by one user",
            f"{LIMITS.appends_per_user} a second, {LIMITS.append_burst:,} at once; "
            f"a request with sealed keys counts at least one for each {LIMITS.record_body:,} bytes",
        ),
        ("requests of one user", f"{LIMITS.rate_per_user} a second, {LIMITS.rate_per_user * BURST_SECONDS:,} at once"),
        (
            "requests of one address",
            f"{LIMITS.rate_per_address} a second, {LIMITS.rate_per_address * BURST_SECONDS:,} at once",
        ),
        ("signature's window", f"{httpsig.MAX_CLOCK_SKEW} s either way"),
        ("frame", f"{frames.MAX_FRAME_BYTES:,} bytes"),
        ("frames in a session", f"{frames.MAX_COUNTER:,}"),
        (
            "frames of one user, per node",
            f"{admission.FRAME_RATE:,} per second, bursts of {admission.FRAME_BURST:,}; "
            f"{admission.BYTE_RATE >> 20} MiB per second; {fair_queue.USER_PENDING} unacknowledged",
        ),
        (
            "rejected frames and control requests of one user",
            f"{admission.FLOOD_RATE:,} per second, bursts of {admission.FLOOD_BURST:,}; "
            f"beyond that the user is banned for {traffic.BAN_SECONDS:g} s",
        ),
        ("rooms a connection carries", f"{gate.MAX_ROOMS_PER_CONNECTION}"),
        ("data of a signal, a question or an answer", f"{rules.MAX_SIGNAL_BYTES:,} bytes"),
        ("CONNECT line", f"{config.MAX_CONTROL_LINE:,} bytes"),
        (
            "deliveries of one user",
            f"{registry.MAX_DELIVERIES_PER_USER:,}; requests for one: {manager.OPEN_RATE} a second, "
            f"{manager.OPEN_BURST:,} at once",
        ),
        ("NATS connections of one user", f"{authorizer.MAX_CONNECTIONS_PER_USER:,}"),
        ("subscriptions of one NATS connection", f"{config.MAX_SUBSCRIPTIONS:,}"),
        ("parts of a subject that is subscribed to", f"{config.MAX_SUBJECT_TOKENS}"),
        (
            "signals and other unstored messages of one user",
            f"{traffic.MESSAGE_RATE:,} a second, {traffic.MESSAGE_BURST:,} at once; {traffic.BYTE_RATE >> 20} MiB a second; "
            f"whoever sends more is cut off for {traffic.BAN_SECONDS:g} s",
        ),
        (
            "what nats-server keeps for one user",
            f"{traffic.MAX_USER_MEMORY >> 20} MiB: what waits for its connections, {traffic.BYTES_PER_SUBSCRIPTION >> 10} KiB for each "
            f"subscription, and {traffic.BYTES_PER_ROOM >> 10} KiB for each room that one carries; "
            f"once nats-server takes {traffic.HIGH_MEMORY_BYTES >> 30} GiB, also {traffic.BYTES_PER_SUBSCRIPTION >> 10} KiB for each of the "
            f"first {traffic.MAX_CACHED_SUBJECTS} messages of a connection; "
            f"whoever has more is cut off for {traffic.BAN_SECONDS:g} s",
        ),
        ("NATS logins from one address", f"{authorizer.LOGIN_RATE} a second, {authorizer.LOGIN_BURST} at once"),
        ("time to answer a callout, and so to connect", f"{config.AUTH_TIMEOUT} s"),
    ],
)
def test_limits_are_those_of_the_code(what: str, value: str) -> None:
    assert dict(rows("Limits"))[what] == value


@pytest.mark.parametrize(
    "said",
    [
        f"within {membership.CLOCK_TOLERANCE} s of its own clock",
        f"of {frames.FRAME_OVERHEAD} to {frames.MAX_FRAME_BYTES:,} bytes",
        f"less than {validator.REORDER_WINDOW} below the newest",
        f"{validator.MAX_SESSIONS:,} of each reading",
        f"more than {rules.MAX_SIGNAL_AGE} s from its hearer's clock",
        f"a random id of {rules.ID_BYTES} bytes",
        *(f"`{word.decode()}`" for word in (rules.REQUEST, rules.REPLY, rules.DECLINED)),
        f";{ROOMS_PREFIX}<id>,<id>,…`",
        f"every {registry.HEARTBEAT_INTERVAL} s without frames",
        f"ends within {registry.INACTIVE_TIMEOUT} s",
        f"A sealed key is {sealing.SEALED_BYTES} bytes",
        sealing.SUITE,
    ],
)
def test_numbers_in_the_text_are_those_of_the_code(said: str) -> None:
    assert said in " ".join(PROTOCOL.split())


def test_the_characters_that_no_room_name_holds_are_those_listed() -> None:
    listed = re.search(r"U\+(0000–[0-9A-F, –]+)\.", " ".join(PROTOCOL.split()))
    assert listed is not None
    ends = (text.split("–") for text in listed[1].split(", "))
    told = {code for first, *last in ends for code in range(int(first, 16), int(last[0] if last else first, 16) + 1)}
    assert told == {code for code in range(0x110000) if not is_valid_room_name(f"a{chr(code)}a")}


def links() -> Iterator[tuple[Path, str]]:
    for document in DOCUMENTS:
        text = re.sub(r"^```.*?^```", "", document.read_text(), flags=re.MULTILINE | re.DOTALL)
        for target in re.findall(r"\]\(([^)\s]+)\)", text):
            if not re.match(r"[a-z]+:", target):
                yield document, target


def anchors(document: Path) -> set[str]:
    """What a heading is called in a link, as the usual hosts of Markdown make it."""
    headings = re.findall(r"^#+ (.+)$", document.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_links_between_documents_lead_somewhere() -> None:
    lost = []
    for document, link in links():
        path, _, anchor = link.partition("#")
        target = document.parent / path if path else document
        if not target.exists() or (anchor and anchor not in anchors(target)):
            lost.append(f"{document.relative_to(ROOT)} -> {link}")
    assert lost == []
    assert any(document.name == "protocol.md" for document, _ in links())
