"""Turns the current process into the next release.

Wherever possible, an addition wraps aiohttp or nats-py, so that it also covers routes and messages that are added
later. Tests must check that the additions they rely on were on the wire or on disk.
"""

import json
import re
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from aiohttp import web
from nats.aio.client import Client as NatsClient

import unibus
from tests.support.next_release.grease import PREFIX, grease, grease_bytes, parse_object
from unibus._errors import PROBLEM_PREFIX
from unibus._util.files import write_new
from unibus.client._queues.events import encode_event
from unibus.client.messages import encode_message
from unibus.client.spool import file as spool_file
from unibus.crypto.frames import MessageWithHeaders
from unibus.errors import ConstraintError
from unibus.model import bodies, levels, records
from unibus.model.api.damage import DamageReport
from unibus.model.api.progress import ProgressEvent
from unibus.model.blobs import BlobManifest
from unibus.model.directory import rules as directory_rules
from unibus.model.room import rules as room_rules
from unibus.model.subjects import STREAM
from unibus.server.store.interface import Append

VERSION = "99.0.0"
AUTH_MODE = "delegated"
AUDIT_OUTCOME = "deferred"
ERROR_CODE = "audit-sealed"
REPLICA = {"node": "n9", "content": "pins", "state": "intact", "detail": ""}
_STREAM_REQUEST = re.compile(r"\$JS\.API\.STREAM\.(?:INFO|CREATE)\.([^.]+)")


class RoomExpel(bodies.RoomRemove):
    """`room.expel`, which removes a member from a room at level 2."""


class UserExpel(bodies.UserRevoke):
    """`user.expel`, which revokes a user from a bus at level 2."""


def install_daemon(trace: Path) -> None:
    """Become the next daemon. Every JSON message that it publishes is appended to `trace`, after its subject."""
    _install_common()
    _extend_http_responses()
    _extend_nats_messages(trace)
    _extend_streams()
    _extend_audit_entries_and_index()
    _extend_output(ProgressEvent, "encode")
    _extend_output(DamageReport, "model_dump_json")


def install_client() -> None:
    """Become the next client."""
    _install_common()
    _extend_output(BlobManifest, "model_dump_json")
    _extend_spools()

    def encode_next_message(data: Any, *marks: Any, **options: Any) -> bytes:
        if isinstance(data, MessageWithHeaders):
            return data
        return with_headers(*_split_headers(encode_message_today(data, *marks, **options)))

    def encode_next_event(*arguments: Any) -> bytes:
        headers, payload = _split_headers(encode_event_today(*arguments))
        return with_headers(headers, grease_bytes(payload))

    encode_message_today = replace_everywhere(encode_message, encode_next_message)
    encode_event_today = replace_everywhere(encode_event, encode_next_event)


def with_headers(headers: dict[str, Any], payload: bytes) -> MessageWithHeaders:
    """Encode a message with any headers, and some unknown ones."""
    block = json.dumps(grease(headers)).encode()
    return MessageWithHeaders(len(block).to_bytes(2) + block + payload)


def with_next_settings(config: dict[str, Any]) -> dict[str, Any]:
    """Add a setting and metadata to a stream. In the message stream, also change a setting that today's code sets."""
    settings: dict[str, object] = {"description": "configured by the next release"}
    metadata = {PREFIX + "tier": "cold"}
    if config["name"] == STREAM:
        settings["duplicate_window"], metadata["unibus-settings"] = 900 * 10**9, "2"
    return config | settings | {"metadata": config.get("metadata", {}) | metadata}


def replace_everywhere(
    original: Callable[..., Any], replacement: object, assign: Callable[[Any, str, Any], None] = setattr
) -> Callable[..., Any]:
    """Replace a function in every unibus module that has imported it, and return the original."""
    for module in _unibus_modules():
        for name in [name for name, value in vars(module).items() if value is original]:
            assign(module, name, replacement)
    return original


def _unibus_modules() -> list[Any]:
    return [module for name, module in sys.modules.items() if name.partition(".")[0] == "unibus"]


def _split_headers(message: bytes) -> tuple[dict[str, Any], bytes]:
    if not isinstance(message, MessageWithHeaders):
        return {}, message
    end = 2 + int.from_bytes(message[:2])
    return json.loads(message[2:end]), message[end:]


def _install_common() -> None:
    for name, old, new in (("__version__", unibus.__version__, VERSION), ("MAX_LEVEL", levels.MAX_LEVEL, 2)):
        assert old != new
        for module in _unibus_modules():
            if name in vars(module):
                setattr(module, name, new)
    _add_record("room.expel", RoomExpel, bodies.ROOM_TYPES, room_rules.RULES, lambda context: context.state.level)
    _add_record("user.expel", UserExpel, bodies.DIRECTORY_TYPES, directory_rules.RULES, lambda state: state.level)

    def write_next_file(path: Path, content: bytes, **options: Any) -> None:
        is_ours = "version" in (parse_object(content) or {}) or path.name.endswith(("meta", "checkpoint"))
        write_today(path, grease_bytes(content, nested=False) if is_ours else content, **options)

    write_today = replace_everywhere(write_new, write_next_file)


def _add_record(name: str, body: Any, types: dict[str, Any], rules: Any, level_of: Callable[[Any], int]) -> None:
    """Add a record type that is valid from level 2, and otherwise follows the rules of its base class."""

    def check(subject: Any, *arguments: Any) -> None:
        if level_of(subject) < 2:
            raise ConstraintError(f"{name} needs level 2")
        rules[body.__base__](subject, *arguments)

    types[name] = records.RECORD_TYPES[name] = body
    rules[body] = check


def _wrap(owner: type, name: str) -> Callable[[Callable[..., Any]], None]:
    """Replace a method. The replacement gets the original as its first argument."""
    original = getattr(owner, name)
    return lambda wrapper: setattr(owner, name, lambda *arguments, **options: wrapper(original, *arguments, **options))


def _extend_output(model: type, method: str) -> None:
    @_wrap(model, method)
    def encode(original: Any, *arguments: Any, **options: Any) -> str | bytes:
        output = original(*arguments, **options)
        return grease_bytes(output.encode()).decode() if isinstance(output, str) else grease_bytes(output)


def _extend_spools() -> None:
    """Give each new spool another table, another column in each of today's tables, and another binding."""
    vars(spool_file)["_SCHEMA"] += (
        "CREATE TABLE next_settings AS SELECT 'cold' AS tier",
        "ALTER TABLE messages ADD COLUMN next_note TEXT",
        "ALTER TABLE bindings ADD COLUMN next_note TEXT",
        "INSERT INTO bindings VALUES ('next_region', 'north', 'kept')",
    )


def _extend_http_responses() -> None:
    @_wrap(web.Response, "prepare")
    def prepare(original: Any, response: web.Response, request: web.Request) -> Any:
        body = parse_object(response.body) if isinstance(response.body, bytes) else None
        if body is not None and not response.prepared and response.content_type.endswith("json"):
            if "broker" in body:
                body["reason_codes"]["the pins are full"] = "pins-full"
                body["broker"]["auth"] = AUTH_MODE
                body["broker"]["replicas"] += [REPLICA | {"state": "compacting"}]
            if request.path == "/v1/audit" and response.status == 403:
                body["type"] = PROBLEM_PREFIX + ERROR_CODE
            response.body = json.dumps(grease(body)).encode()
        return original(response, request)


def _extend_nats_messages(trace: Path) -> None:
    @_wrap(NatsClient, "publish")
    def publish(original: Any, client: NatsClient, subject: str, payload: bytes = b"", *rest: Any, **named: Any) -> Any:
        if not subject.startswith(("$JS.", "$SYS.")) and (message := parse_object(bytes(payload))) is not None:
            if "evacuating" in message:  # a scrub report
                message["replicas"]["PINS"] = REPLICA
            payload = json.dumps(grease(message)).encode()
            with trace.open("ab") as file:
                file.write(b"%s %s\n" % (subject.encode(), payload))
        return original(client, subject, payload, *rest, **named)


def _extend_streams() -> None:
    """Reconfigure each stream only once, so that a running node does not repair what an older one resets."""
    configured: set[str] = set()

    @_wrap(NatsClient, "request")
    async def request(original: Any, client: NatsClient, subject: str, *rest: Any, **named: Any) -> Any:
        reply = await original(client, subject, *rest, **named)
        match = _STREAM_REQUEST.fullmatch(subject)
        if match and match[1] not in configured and (config := json.loads(reply.data).get("config")):
            if (wanted := with_next_settings(config)) != config:
                update = await original(client, f"$JS.API.STREAM.UPDATE.{match[1]}", json.dumps(wanted).encode(), 5)
                if "error" in json.loads(update.data):
                    return reply
            configured.add(match[1])
        return reply


def _extend_audit_entries_and_index() -> None:
    def append(log: str, position: int | None, value: bytes, *rest: Any, **named: Any) -> Any:
        if position is None and (entry := parse_object(value)):  # other logs are appended to at a known position
            outcome = AUDIT_OUTCOME if entry["action"] == "room.rotate" else entry["outcome"]
            value = json.dumps(grease(entry | {"outcome": outcome})).encode()
        change = append_today(log, position, value, *rest, **named)
        return change._replace(index_updates={**change.index_updates, f"{PREFIX}profile/ada": b"1"})

    append_today = replace_everywhere(Append, append)
