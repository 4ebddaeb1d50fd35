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

from unibus._errors import BrokerUnavailableError, StorageUnavailableError
from unibus.crypto.encoding import dump_json, load_json
from unibus.errors import InvalidInputError, UnibusError
from unibus.server.broker.settings.cluster import REPLICA_COUNTS, operators_subject
from unibus.server.broker.system_connections import JETSTREAM_TIMEOUT, SystemConnections
from unibus.server.services.interfaces import ScaleHook

_ERR_INVALID_CONFIG = 10052
"""JetStream's error code for an invalid stream configuration, which stock tools recognize."""
_ERR_UNAVAILABLE = 10008
"""JetStream's error code for a temporary outage, which stock tools recognize."""
_LIST_CALLS = frozenset({"STREAM.NAMES", "STREAM.LIST"})
_NATS_METADATA_PREFIX = "_nats."
"""nats-server adds this metadata itself; tools may echo or omit it."""


class OperatorRequestError(Exception):
    """An operator's request is not forwarded. The message is shown to the operator."""


def sanitize_request(call: str, data: bytes) -> dict[str, object] | None:
    """Return the body to forward to the JetStream API `call`, or None for an empty one.

    The rest of `data` is dropped, because it could request a stream's subjects, which name members.

    Raises:
        OperatorRequestError: The call is not allowed. This includes STREAM.UPDATE, which `validate_update` handles.
    """
    if call in _LIST_CALLS:
        offset = _parse_object(data).get("offset") if data else None
        return {"offset": offset} if type(offset) is int and offset > 0 else None
    kind, _, stream = call.rpartition(".")
    if call == "INFO" or (kind in {"STREAM.INFO", "STREAM.LEADER.STEPDOWN"} and stream):
        return None
    raise OperatorRequestError(
        "operators may not use this API call: "
        "they may only inspect streams, raise replica counts and make a leader step down"
    )


def validate_update(config: Mapping[str, object], data: bytes) -> dict[str, object]:
    """Return the stream's `config` with the replica count that `data` requests.

    Tools send every setting that they know. Settings that they omit stay unchanged.

    Raises:
        OperatorRequestError: The request changes another setting, or its replica count is invalid or lower.
    """
    new_config = _parse_object(data)
    new_config.pop("pedantic", None)  # a request option, not a stream setting
    replicas = new_config.pop("num_replicas", None)
    current_replicas = config.get("num_replicas", 1)
    for name, value in new_config.items():
        if value is not None and _strip_defaults(value) != _strip_defaults(config.get(name)):
            raise OperatorRequestError(f"cannot change {name}: operators may change only the replica count")
    if replicas not in REPLICA_COUNTS or type(replicas) is not int:
        raise OperatorRequestError(f"the replica count must be 1, 3 or 5, not {dump_json(replicas).decode()}")
    if not isinstance(current_replicas, int) or replicas < current_replicas:
        raise OperatorRequestError(f"cannot lower the replica count from {current_replicas} to {replicas}")
    return {**config, "num_replicas": replicas}


class OperatorProxy:
    """Serves the operators connected to one node.

    `node` is the node's name in a cluster, otherwise None. `relayed` has the client address of each connection that
    comes through the HTTP port, by connection id.
    """

    def __init__(
        self,
        conns: SystemConnections,
        node: str | None,
        relayed: Mapping[int, str],
        on_scale: ScaleHook,
        log: FilteringBoundLogger,
    ) -> None:
        self._conns = conns
        self._relayed = relayed
        self._subject = operators_subject(node)
        self._on_scale = on_scale
        self._log = log

    async def start(self) -> None:
        """Start handling requests, one at a time."""
        await self._conns.core.subscribe(self._subject, cb=self._on_request)
        await self._conns.core.flush()

    async def _on_request(self, message: Msg) -> None:
        call = message.subject.removeprefix(self._subject.removesuffix(">"))
        try:
            response = await self._handle(call, message)
        except OperatorRequestError as rejection:
            self._log.info("operator request rejected", call=call, reason=str(rejection))
            response = _error(403, _ERR_INVALID_CONFIG, f"unibus: {rejection}")
        except (nats.errors.Error, OSError, TimeoutError, UnibusError) as error:
            self._log.warning("operator request failed", call=call, error=str(error))
            response = _error(503, _ERR_UNAVAILABLE, "JetStream system temporarily unavailable")
        if message.reply:
            with contextlib.suppress(nats.errors.Error):  # the supervisor reports a broken connection
                await message.respond(response)

    async def _handle(self, call: str, message: Msg) -> bytes:
        kind, _, stream = call.rpartition(".")
        if kind != "STREAM.UPDATE" or not stream:
            return await self._forward(call, sanitize_request(call, message.data))
        audited_replicas: object = None
        while True:
            info = await self._forward(f"STREAM.INFO.{stream}", None)
            match json.loads(info):
                case {"config": dict(config)}:
                    new_config = validate_update(config, message.data)
                case _:
                    return info  # JetStream's error: no such stream, or no leader
            replicas = new_config["num_replicas"]
            if replicas in {audited_replicas, config.get("num_replicas")}:
                return await self._forward(call, new_config)
            # Audit before the change, because the store may reject writes while its new replicas catch up. The
            # configuration may change during that write, so the loop reads it again.
            await self._audit(message, stream, int(str(replicas)))
            audited_replicas = replicas

    async def _audit(self, message: Msg, stream: str, replicas: int) -> None:
        operator, host = _requester(message, self._relayed)
        self._log.info("operator requested more replicas", stream=stream, replicas=replicas)
        try:
            await self._on_scale(operator, host, stream, replicas)
        except StorageUnavailableError:  # another stream may be scaling up right now
            await self._on_scale(operator, host, stream, replicas)

    async def _forward(self, call: str, body: dict[str, object] | None) -> bytes:
        data = b"" if body is None else dump_json(body)
        return (await self._conns.core.request(f"$JS.API.{call}", data, timeout=JETSTREAM_TIMEOUT)).data


def _parse_object(data: bytes) -> dict[str, object]:
    try:
        body = load_json(data)
    except InvalidInputError as error:
        raise OperatorRequestError("the request is not a JSON object") from error
    if not isinstance(body, dict):
        raise OperatorRequestError("the request is not a JSON object")
    return body


def _strip_defaults(value: object) -> object:
    """Drop default values, which tools send and JetStream omits."""
    if isinstance(value, Mapping):
        value = {
            name: stripped
            for name, item in value.items()
            if not name.startswith(_NATS_METADATA_PREFIX) and (stripped := _strip_defaults(item))
        }
    return value or None


def _requester(message: Msg, relayed: Mapping[int, str]) -> tuple[str, str]:
    """Return the operator and address from a header that nats-server overwrites, so clients cannot forge it."""
    match json.loads((message.headers or {}).get("Nats-Request-Info", "null")):
        case {"user": str(user), "host": str(host), "id": int(cid)}:
            return user, relayed.get(cid, host)
        case info:
            raise BrokerUnavailableError(f"nats-server did not identify the requester: {info}")


def _error(status: int, code: int, description: str) -> bytes:
    return dump_json({"error": {"code": status, "err_code": code, "description": description}})
