"""A JetStream API proxy that lets operators inspect streams and raise replica counts with stock NATS tools.

Operators have their own account, whose JetStream requests are mapped to this daemon. Direct access would be unsafe:
reply subjects are not checked, and permission to update a stream is enough to empty or copy it. The proxy forwards no
other configuration change, never lowers a replica count and never reveals room membership.
"""

import contextlib
import json
from collections.abc import Mapping

import nats.errors
from nats.aio.msg import Msg
from structlog.typing import FilteringBoundLogger

from unibus.crypto.encoding import dump_json, load_json
from unibus.errors import BrokerUnavailableError, InvalidInputError, StorageUnavailableError, UnibusError
from unibus.server.broker.cluster_settings import REPLICAS, operators_subject
from unibus.server.broker.system_connections import JETSTREAM_TIMEOUT, SystemConnections
from unibus.server.services.interfaces import Scaled

_INVALID, _UNAVAILABLE = 10052, 10008  # JetStream error codes that stock tools recognize
_LISTS = frozenset({"STREAM.NAMES", "STREAM.LIST"})
_OWN = "_nats."
"""nats-server adds this metadata itself; tools may echo or omit it."""


class Refused(Exception):
    """An operator's request is not forwarded. The message is shown to the operator."""


def passed_on(call: str, data: bytes) -> dict[str, object] | None:
    """Return the body to forward to the JetStream API `call`, or None for an empty one.

    The rest of `data` is dropped, because it could request a stream's subjects, which name members.

    Raises:
        OperatorRequestError: The call is not allowed. This includes STREAM.UPDATE, which `validate_update` handles.
    """
    if call in _LISTS:
        offset = _object(data).get("offset") if data else None
        return {"offset": offset} if type(offset) is int and offset > 0 else None
    kind, _, stream = call.rpartition(".")
    if call == "INFO" or (kind in {"STREAM.INFO", "STREAM.LEADER.STEPDOWN"} and stream):
        return None
    raise Refused("operators may not use this API call")


def raised(found: Mapping[str, object], data: bytes) -> dict[str, object]:
    """Return the stream's `config` with the replica count that `data` requests.

    Tools send every setting that they know. Settings that they omit stay unchanged.

    Raises:
        OperatorRequestError: The request changes another setting, or its replica count is invalid or lower.
    """
    wanted = _object(data)
    wanted.pop("pedantic", None)  # a request option, not a stream setting
    replicas, now = wanted.pop("num_replicas", None), found.get("num_replicas", 1)
    for name, value in wanted.items():
        if value is not None and _plain(value) != _plain(found.get(name)):
            raise Refused(f"cannot change {name}: operators may change only the replica count")
    if replicas not in REPLICAS or type(replicas) is not int:
        raise Refused(f"the replica count must be 1, 3 or 5, not {dump_json(replicas).decode()}")
    if not isinstance(now, int) or replicas < now:
        raise Refused(f"cannot lower the replica count from {now} to {replicas}")
    return {**found, "num_replicas": replicas}


class OperatorTools:
    """Serves the operators connected to one server. `node` is its name in a cluster, otherwise None."""

    def __init__(self, links: SystemConnections, node: str | None, scaled: Scaled, log: FilteringBoundLogger) -> None:
        self._links = links
        self._subject = operators_subject(node)
        self._scaled = scaled
        self._log = log

    async def open(self) -> None:
        """Start handling requests, one at a time."""
        await self._links.core.subscribe(self._subject, cb=self._asked)

    async def _asked(self, message: Msg) -> None:
        call = message.subject.removeprefix(self._subject.removesuffix(">"))
        try:
            answer = await self._answer(call, message)
        except Refused as refused:
            self._log.info("operator request rejected", call=call, reason=str(refused))
            answer = _error(403, _INVALID, f"unibus: {refused}")
        except (nats.errors.Error, OSError, TimeoutError, UnibusError) as error:
            self._log.warning("operator request failed", call=call, error=str(error))
            answer = _error(503, _UNAVAILABLE, "JetStream system temporarily unavailable")
        if message.reply:
            with contextlib.suppress(nats.errors.Error):  # the supervisor reports a broken connection
                await message.respond(answer)

    async def _answer(self, call: str, message: Msg) -> bytes:
        kind, _, stream = call.rpartition(".")
        if kind != "STREAM.UPDATE" or not stream:
            return await self._ask(call, passed_on(call, message.data))
        noted: object = None
        while True:
            told = await self._ask(f"STREAM.INFO.{stream}", None)
            match json.loads(told):
                case {"config": dict(found)}:
                    wanted = raised(found, message.data)
                case _:
                    return told  # JetStream's error: no such stream, or no leader
            replicas = wanted["num_replicas"]
            if replicas in {noted, found.get("num_replicas")}:
                return await self._ask(call, wanted)
            # Audit first, because the store may reject writes while it is being replicated. Then read the configuration
            # again.
            await self._note(message, stream, int(str(replicas)))
            noted = replicas

    async def _note(self, message: Msg, stream: str, replicas: int) -> None:
        operator, host = _who(message)
        self._log.info("operator requested more replicas", stream=stream, replicas=replicas)
        try:
            await self._scaled(operator, host, stream, replicas)
        except StorageUnavailableError:  # another stream may be scaling up right now
            await self._scaled(operator, host, stream, replicas)

    async def _ask(self, call: str, body: dict[str, object] | None) -> bytes:
        data = b"" if body is None else dump_json(body)
        return (await self._links.core.request(f"$JS.API.{call}", data, timeout=JETSTREAM_TIMEOUT)).data


def _object(data: bytes) -> dict[str, object]:
    try:
        found = load_json(data)
    except InvalidInputError as error:
        raise Refused("the request is not a JSON object") from error
    if not isinstance(found, dict):
        raise Refused("the request is not a JSON object")
    return found


def _plain(value: object) -> object:
    """Drop default values, which tools send and JetStream omits."""
    if isinstance(value, Mapping):
        value = {name: one for name, said in value.items() if not name.startswith(_OWN) and (one := _plain(said))}
    return value or None


def _who(message: Msg) -> tuple[str, str]:
    """Return the operator and address from a header that nats-server overwrites, so clients cannot forge it."""
    match json.loads((message.headers or {}).get("Nats-Request-Info", "null")):
        case {"user": str(user), "host": str(host)}:
            return user, host
        case told:
            raise BrokerUnavailableError(f"nats-server did not identify the requester: {told}")


def _error(status: int, code: int, description: str) -> bytes:
    return dump_json({"error": {"code": status, "err_code": code, "description": description}})
