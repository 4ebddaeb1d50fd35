"""Read-only checks of an external nats-server's configuration.

Each of the daemon's logins must be in its own account, JetStream must be in CORE and not in the members' account, CORE
must export exactly what an embedded server does, and the limits must allow our frames. A response that cannot be parsed
fails the check.
"""

import ssl
from collections.abc import Iterable, Mapping

from nats.aio.client import Client
from pydantic import BaseModel, ValidationError

from unibus.errors import BrokerUnavailableError, reason_untrusted
from unibus.server.broker.process.binary import MIN_VERSION
from unibus.server.broker.process.config import AUTH_TIMEOUT, MAX_CONTROL_LINE, MEMBERS, SHARED
from unibus.server.broker.system_connections import SystemConnections

ADVICE = ": include the output of `unibus nats-config` for this data directory in its configuration"


class Unfit(Exception):
    """The server is unsuitable. The message continues the sentence "the nats-server at <address> …"."""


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


class _Detail(BaseModel):
    account_detail: _Account


class _Accounts(BaseModel):
    data: _Detail


class _Listener(BaseModel):
    port: int = 0


class _Variables(BaseModel):
    max_payload: int
    max_control_line: int
    auth_timeout: float
    config_load_time: str
    config_digest: str = ""
    leaf: _Listener = _Listener()
    gateway: _Listener = _Listener()
    mqtt: _Listener = _Listener()


class _Id(BaseModel):
    id: str


class _User(BaseModel):
    account: str


class _Who(BaseModel):
    server: _Id
    data: _User


def greeting_trouble(told: Mapping[str, object], *, secure: bool) -> str | None:
    """Return the problem that a server's INFO reveals, or None. `secure` is whether the connection uses TLS."""
    version = str(told["version"])
    numbers = tuple(int(part) for part in version.partition("-")[0].split(".") if part.isdigit())
    if len(numbers) < 3 or numbers < MIN_VERSION:
        return f"is version {version}, but {'.'.join(map(str, MIN_VERSION))} or newer is needed: upgrade it"
    if told.get("tls_required") and not secure:
        return "requires TLS: use tls:// in --nats-url"
    if not told.get("auth_required"):
        return f"does not require authentication{ADVICE}"
    if not told.get("jetstream"):
        return "has JetStream disabled: add jetstream { store_dir: …, sync_interval: always } to its configuration"
    return None


def why_unreached(error: Exception) -> str:
    """Describe a connection failure for the operator."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not trusted: {reason_untrusted(error, '--nats-ca')}"
    if isinstance(error, ssl.SSLError):
        return 'the TLS handshake failed: add handshake_first: "500ms" to the tls block of its configuration'
    if isinstance(error, OSError) and error.strerror:
        return error.strerror.lower()
    return "timed out" if isinstance(error, TimeoutError) else str(error).lower()


async def one_server(links: SystemConnections, ingest: Client) -> str:
    """Check that all connections reach the same server and the right accounts, and return the server's id.

    Raises:
        PreflightError: They do not.
        BrokerUnavailableError: The request to nats-server failed.
    """
    found = set()
    for client, account in ((links.core, "CORE"), (links.auth, "AUTH"), (links.system, "SYS"), (ingest, MEMBERS)):
        try:
            who = _Who.model_validate(await links.whoami(client))
        except ValidationError as error:
            raise BrokerUnavailableError("invalid USER.INFO response from nats-server") from error
        if who.data.account != account:
            raise Unfit(f"has the daemon's login for {account} in the account {who.data.account}{ADVICE}")
        found.add(who.server.id)
    if len(found) > 1:
        raise Unfit("resolves to several servers: set --nats-url to a single one")
    return found.pop()


async def look(links: SystemConnections, server: str, max_payload: int) -> str:
    """Check the server's configuration and return its revision.

    Raises:
        PreflightError: The configuration is unsuitable.
        BrokerUnavailableError: The request to nats-server failed.
    """
    core, members, auth = [await _account(links, server, name) for name in ("CORE", MEMBERS, "AUTH")]
    described = await _variables(links, server)
    troubles = (
        *access_troubles(core, members, auth),
        *listener_troubles(described),
        *limit_troubles(described, max_payload),
    )
    if troubles:
        raise Unfit(f"{troubles[0]}{ADVICE}")
    return _mark(described)


async def settings(links: SystemConnections, server: str) -> str:
    """Return a string that changes whenever the server loads a configuration.

    Raises:
        BrokerUnavailableError: The request to nats-server failed.
    """
    return _mark(await _variables(links, server))


def access_troubles(core: _Account, members: _Account, auth: _Account) -> Iterable[str]:
    """Yield the differences between these accounts and those of an embedded server."""
    if not core.jetstream_enabled:
        yield "has JetStream disabled in the account CORE"
    if members.jetstream_enabled:
        yield "has JetStream enabled in the members' account, which would let members control it"
    if _exported(core) != {("stream", subject, (MEMBERS,)) for subject in SHARED}:
        yield "exports the wrong subjects from the account CORE"
    if auth.exports:
        yield "exports subjects from the account AUTH, which handles logins"
    shared = {("stream", "CORE", subject, subject) for subject in SHARED}
    for account in (core, members, auth):
        name = account.account_name
        if _imported(account) - _given_to(name) != (shared if account is members else set()):
            yield f"imports the wrong subjects into the account {name}"
        if account.mappings:  # a member's message could arrive on another subject
            yield f"has subject mappings in the account {name}"


def listener_troubles(described: _Variables) -> Iterable[str]:
    """Yield a problem for each listener whose clients would bypass the auth callout."""
    for what, listener in (("leafnodes", described.leaf), ("gateways", described.gateway), ("mqtt", described.mqtt)):
        if listener.port:
            yield f"listens for {what}, which is not supported"


def limit_troubles(described: _Variables, max_payload: int) -> Iterable[str]:
    """Yield a problem for each unsuitable limit."""
    if described.max_payload < max_payload:
        yield f"has max_payload {described.max_payload}, but at least {max_payload} is required"
    if described.max_control_line < MAX_CONTROL_LINE:
        yield f"has max_control_line {described.max_control_line}, but at least {MAX_CONTROL_LINE} is required"
    if described.auth_timeout > AUTH_TIMEOUT:
        yield f"has an authorization timeout of {described.auth_timeout:g} s, but at most {AUTH_TIMEOUT} s is allowed"


def _given_to(name: str) -> set[tuple[str, str, str, str]]:
    """Return what nats-server imports into every account from the system account."""
    asked = (
        (f"$SYS.REQ.ACCOUNT.{name}.CONNZ", "$SYS.REQ.ACCOUNT.PING.CONNZ"),
        (f"$SYS.REQ.ACCOUNT.{name}.CONNZ", "$SYS.REQ.SERVER.PING.CONNZ"),
        (f"$SYS.REQ.ACCOUNT.{name}.STATZ", "$SYS.REQ.ACCOUNT.PING.STATZ"),
        (f"$SYS.REQ.USER.{name}.INFO", "$SYS.REQ.USER.INFO"),
        ("$JS.API.>", "$JS.API.>"),
    )
    return {("service", "SYS", subject, local) for subject, local in asked}


def _exported(account: _Account) -> set[tuple[str, str, tuple[str, ...]]]:
    return {(one.type, one.subject, tuple(one.approved_accounts)) for one in account.exports}


def _imported(account: _Account) -> set[tuple[str, str, str, str]]:
    return {(one.type, one.account, one.subject, one.local_subject) for one in account.imports}


async def _account(links: SystemConnections, server: str, name: str) -> _Account:
    try:
        answer = await links.server(f"{server}.ACCOUNTZ", {"account": name})
        return _Accounts.model_validate(answer).data.account_detail
    except ValidationError as error:
        raise Unfit(f"has no account {name}{ADVICE}") from error


async def _variables(links: SystemConnections, server: str) -> _Variables:
    return await links.described(_Variables, f"{server}.VARZ")


def _mark(described: _Variables) -> str:
    return f"{described.config_load_time} {described.config_digest}"
