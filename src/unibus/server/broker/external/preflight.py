"""Read-only checks of an external nats-server's configuration.

Each of the daemon's logins must be in its own account, JetStream must be in CORE and not in the members' account, CORE
must export exactly what an embedded nats-server does, and the limits must allow our frames. A response that cannot be
parsed fails the check.
"""

import ssl
from collections.abc import Iterable, Mapping

from nats.aio.client import Client
from pydantic import BaseModel, ValidationError

from unibus._errors import BrokerUnavailableError, describe_certificate_error
from unibus.server.broker.process.binary import MIN_VERSION
from unibus.server.broker.process.config import AUTH_TIMEOUT, EXPORTED_SUBJECTS, MAX_CONTROL_LINE, MEMBER_ACCOUNT
from unibus.server.broker.system_connections import SystemConnections

CONFIG_HINT = ": configure it with the output of `unibus nats-config --data-dir DIR` for this node's directory"


class PreflightError(Exception):
    """nats-server is unsuitable. The message continues the sentence "the nats-server at <address> …"."""


class _Export(BaseModel):
    subject: str
    type: str
    approved_accounts: list[str] = []


class _Import(BaseModel):
    subject: str
    type: str
    account: str
    local_subject: str = ""
    to: str = ""


class _Account(BaseModel):
    account_name: str
    jetstream_enabled: bool = False
    exports: list[_Export] = []
    imports: list[_Import] = []
    mappings: dict[str, object] = {}


class _Accountz(BaseModel):
    account_detail: _Account


class _AccountzResponse(BaseModel):
    data: _Accountz


class _Listener(BaseModel):
    port: int = 0


class _Varz(BaseModel):
    max_payload: int
    max_control_line: int
    auth_timeout: float
    config_load_time: str
    config_digest: str = ""
    leaf: _Listener = _Listener()
    gateway: _Listener = _Listener()
    mqtt: _Listener = _Listener()


class _ServerInfo(BaseModel):
    id: str


class _User(BaseModel):
    account: str


class _UserInfoResponse(BaseModel):
    server: _ServerInfo
    data: _User


def find_info_problem(info: Mapping[str, object], *, secure: bool) -> str | None:
    """Return the problem that a nats-server's INFO reveals, or None. `secure` is whether the connection uses TLS."""
    version = str(info["version"])
    numbers = tuple(int(part) for part in version.partition("-")[0].split(".") if part.isdigit())
    if len(numbers) < 3 or numbers < MIN_VERSION:
        return f"is version {version}, but {'.'.join(map(str, MIN_VERSION))} or newer is needed: upgrade it"
    if info.get("tls_required") and not secure:
        return "requires TLS: use tls:// in --nats-url"
    if not info.get("auth_required"):
        return f"does not require authentication{CONFIG_HINT}"
    if not info.get("jetstream"):
        return "has JetStream disabled: add jetstream { store_dir: …, sync_interval: always } to its configuration"
    return None


def describe_connect_error(error: Exception) -> str:
    """Describe a connection failure for the operator."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not trusted: {describe_certificate_error(error, '--nats-ca')}"
    if isinstance(error, ssl.SSLError):
        return (
            'the TLS handshake failed: add handshake_first: "500ms" to the tls block of its configuration, '
            "or use nats:// if it is on loopback and has no TLS"
        )
    if isinstance(error, OSError) and error.strerror:
        return error.strerror.lower()
    return "timed out" if isinstance(error, TimeoutError) else str(error).lower()


async def check_logins(conns: SystemConnections, ingest: Client) -> str:
    """Check that all connections reach the same nats-server and the right accounts, and return nats-server's id.

    Raises:
        PreflightError: A login is in the wrong account, or the connections reach different nats-servers.
    """
    server_ids = set()
    for client, account in (
        (conns.core, "CORE"),
        (conns.auth, "AUTH"),
        (conns.system, "SYS"),
        (ingest, MEMBER_ACCOUNT),
    ):
        try:
            info = _UserInfoResponse.model_validate(await conns.whoami(client))
        except ValidationError as error:
            raise BrokerUnavailableError("invalid USER.INFO response from nats-server") from error
        if info.data.account != account:
            raise PreflightError(
                f"has the daemon's login for {account} in the account {info.data.account}{CONFIG_HINT}"
            )
        server_ids.add(info.server.id)
    if len(server_ids) > 1:
        raise PreflightError("resolves to several servers: set --nats-url to a single one")
    return server_ids.pop()


async def check_config(conns: SystemConnections, server_id: str, max_payload: int) -> str:
    """Check nats-server's configuration and return its revision.

    Raises:
        PreflightError: The configuration is unsuitable.
    """
    core, members, auth = [await _fetch_account(conns, server_id, name) for name in ("CORE", MEMBER_ACCOUNT, "AUTH")]
    varz = await _fetch_varz(conns, server_id)
    problems = (
        *account_problems(core, members, auth),
        *listener_problems(varz),
        *limit_problems(varz, max_payload),
    )
    if problems:
        raise PreflightError(f"{problems[0]}{CONFIG_HINT}")
    return _config_revision(varz)


async def fetch_config_revision(conns: SystemConnections, server_id: str) -> str:
    """Return a string that changes whenever nats-server loads a configuration."""
    return _config_revision(await _fetch_varz(conns, server_id))


def account_problems(core: _Account, members: _Account, auth: _Account) -> Iterable[str]:
    """Yield the differences between these accounts and those of an embedded nats-server."""
    if not core.jetstream_enabled:
        yield "has JetStream disabled in the account CORE"
    if members.jetstream_enabled:
        yield "has JetStream enabled in the members' account, which would let members control it"
    if _exports(core) != {("stream", subject, (MEMBER_ACCOUNT,)) for subject in EXPORTED_SUBJECTS}:
        yield "exports the wrong subjects from the account CORE"
    if auth.exports:
        yield "exports subjects from the account AUTH, which handles logins"
    expected_imports = {("stream", "CORE", subject, subject) for subject in EXPORTED_SUBJECTS}
    for account in (core, members, auth):
        name = account.account_name
        if _imports(account) - _implicit_imports(name) != (expected_imports if account is members else set()):
            yield f"imports the wrong subjects into the account {name}"
        if account.mappings:  # a member's message could arrive on another subject
            yield f"has subject mappings in the account {name}"


def listener_problems(varz: _Varz) -> Iterable[str]:
    """Yield a problem for each listener whose clients would bypass the auth callout."""
    for kind, listener in (("leafnodes", varz.leaf), ("gateways", varz.gateway), ("mqtt", varz.mqtt)):
        if listener.port:
            yield f"listens for {kind}, which is not supported: remove that listener from its configuration"


def limit_problems(varz: _Varz, max_payload: int) -> Iterable[str]:
    """Yield a problem for each unsuitable limit."""
    if varz.max_payload < max_payload:
        yield f"has max_payload {varz.max_payload}, but at least {max_payload} is required"
    if varz.max_control_line < MAX_CONTROL_LINE:
        yield f"has max_control_line {varz.max_control_line}, but at least {MAX_CONTROL_LINE} is required"
    if varz.auth_timeout > AUTH_TIMEOUT:
        yield f"has an authorization timeout of {varz.auth_timeout:g} s, but at most {AUTH_TIMEOUT} s is allowed"


def _implicit_imports(name: str) -> set[tuple[str, str, str, str]]:
    """Return what nats-server imports into every account from the system account."""
    services = (
        (f"$SYS.REQ.ACCOUNT.{name}.CONNZ", "$SYS.REQ.ACCOUNT.PING.CONNZ"),
        (f"$SYS.REQ.ACCOUNT.{name}.CONNZ", "$SYS.REQ.SERVER.PING.CONNZ"),
        (f"$SYS.REQ.ACCOUNT.{name}.STATZ", "$SYS.REQ.ACCOUNT.PING.STATZ"),
        (f"$SYS.REQ.USER.{name}.INFO", "$SYS.REQ.USER.INFO"),
        ("$JS.API.>", "$JS.API.>"),
    )
    return {("service", "SYS", subject, local) for subject, local in services}


def _exports(account: _Account) -> set[tuple[str, str, tuple[str, ...]]]:
    return {(entry.type, entry.subject, tuple(entry.approved_accounts)) for entry in account.exports}


def _imports(account: _Account) -> set[tuple[str, str, str, str]]:
    return {(entry.type, entry.account, entry.subject, entry.local_subject) for entry in account.imports}


async def _fetch_account(conns: SystemConnections, server_id: str, name: str) -> _Account:
    try:
        response = await conns.request_system(f"{server_id}.ACCOUNTZ", {"account": name})
        return _AccountzResponse.model_validate(response).data.account_detail
    except ValidationError as error:
        raise PreflightError(f"has no account {name}{CONFIG_HINT}") from error


async def _fetch_varz(conns: SystemConnections, server_id: str) -> _Varz:
    return await conns.query(_Varz, f"{server_id}.VARZ")


def _config_revision(varz: _Varz) -> str:
    return f"{varz.config_load_time} {varz.config_digest}"
