"""Sends a push message (RFC 8030), encrypted (RFC 8291) and signed (RFC 8292).

A browser chooses its endpoint, so the sender connects only to public addresses and follows no redirects.
A forward proxy resolves names itself, where no address can be checked. The sender therefore uses the proxy only for
the push services of browser vendors, and for the services that the operator has allowed.
"""

import asyncio
import base64
import errno
import hmac
import re
import secrets
import socket
import time
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager, suppress
from datetime import UTC
from email.utils import parsedate_to_datetime
from ipaddress import IPv6Address, ip_address, ip_network
from typing import Annotated

import aiohttp
import http_ece
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from joserfc import jwt
from joserfc.jwk import ECKey
from pydantic import BaseModel, Field, ValidationError, field_validator
from yarl import URL

from unibus._errors import UnreachableError
from unibus._transport.connector import Connector, open_socket
from unibus._util.addresses import try_parse_ip
from unibus._util.proxy import proxy_for
from unibus._util.text import sanitize, shorten
from unibus.apps import outbound
from unibus.apps._lenient_base64 import decode_base64
from unibus.errors import InvalidInputError, NotFoundError
from unibus.model.alerts import DEFAULT_PRIORITY

TIMEOUT = 10.0  # seconds
TIME_TO_LIVE = 7 * 86400  # seconds for which a push service keeps a message for a device that is offline
TOKEN_LIFETIME = 12 * 3600  # seconds; at most a day
TOKEN_REUSE = 3600  # seconds; Apple asks for at most one new token an hour
MAX_REFUSAL_BYTES = 1024
MAX_REASON_LENGTH = 200
_ANONYMOUS_CONTACT = "mailto:unibus@example.com"
_VENDORS = {
    ".fcm.googleapis.com": "Google",
    ".jmt17.google.com": "Google",  # Chromium
    ".notify.windows.com": "Microsoft",
    ".push.apple.com": "Apple",
    ".push.services.mozilla.com": "Mozilla",
}
# Reserved names, and those that routers and offices commonly use without owning them.
_PRIVATE_DOMAINS = (
    *(".arpa", ".example", ".internal", ".invalid", ".local", ".localhost", ".test"),
    *(".corp", ".fritz.box", ".home", ".intranet", ".lan", ".localdomain", ".private"),
)
_MICROSOFT_REASON_HEADER = "X-WNS-Error-Description"
_ENDPOINT = re.compile(r"https://[-.:\[\]a-z0-9]+/[\x21-\x7e]*")
_NAT64 = ip_network("64:ff9b::/96")
_GLOBAL_UNICAST = ip_network("2000::/3")


class SubscriptionKeys(BaseModel, frozen=True, extra="allow"):
    """A browser's public key and authentication secret (RFC 8291), in base64url."""

    p256dh: str
    auth: str

    @field_validator("p256dh")
    @classmethod
    def _check_public_key(cls, text: str) -> str:
        ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), decode_base64(text))
        return text

    @field_validator("auth")
    @classmethod
    def _check_secret(cls, text: str) -> str:
        if len(decode_base64(text)) != 16:
            raise ValueError("expected 16 bytes")
        return text


class Subscription(BaseModel, frozen=True, extra="allow"):
    """The result of `PushSubscription.toJSON()` in a browser."""

    endpoint: Annotated[str, Field(max_length=2048)]
    keys: SubscriptionKeys

    @property
    def vendor(self) -> str | None:
        """The browser vendor who runs its push service, if any does."""
        return _find_vendor(URL(self.endpoint, encoded=True))

    @property
    def is_apple(self) -> bool:
        """Whether it is that of an iPhone or Safari, which show a push beside an earlier one with the same tag."""
        return self.vendor == "Apple"

    @property
    def may_throttle_topics(self) -> bool:
        """Whether pushes with a `Topic` may be held back. Google delivers 20, and then one every three minutes."""
        return self.vendor not in {"Apple", "Microsoft", "Mozilla"}

    def without_unknown(self) -> Subscription:
        """Drop unknown members, which are kept for a newer unibus and so must not come from a browser."""
        return Subscription(endpoint=self.endpoint, keys=SubscriptionKeys(p256dh=self.keys.p256dh, auth=self.keys.auth))


class PushSender:
    """Posts to push services. Those whose origins are in `trusted` may have any address and port."""

    _sessions: dict[bool, aiohttp.ClientSession]  # by whether they may reach private addresses

    def __init__(self, key: ec.EllipticCurvePrivateKey, origin: str, trusted: Collection[URL]) -> None:
        self.public_key = public_key(key)
        self.origin = origin
        self._key = key
        self._trusted = {url.origin() for url in trusted}
        self._tokens: dict[URL, tuple[float, str]] = {}  # by push service, with the time of signing

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Keep connections open for the duration of the block."""
        async with _open_session(open_socket) as trusted, _open_session(_open_public_socket) as public:
            self._sessions = {True: trusted, False: public}
            yield

    async def send(self, subscription: Subscription, data: bytes, priority: int, topic: str | None = None) -> int:
        """Hand a message to the subscription's push service. It replaces one with its `topic` that still waits there.

        Returns:
            The HTTP status with which the service accepted it.

        Raises:
            InvalidInputError: The endpoint is not allowed.
            NotFoundError: The subscription has expired.
            UnreachableError: The service did not accept the message.
        """
        url = self._check_endpoint(subscription.endpoint)
        key = ec.generate_private_key(ec.SECP256R1())
        salt = secrets.token_bytes(16)
        body = encrypt(data, subscription.keys, key, salt)
        headers = {
            "Accept-Encoding": "identity",  # a refusal is never decompressed
            "Authorization": self._token(url.origin()),
            "Content-Encoding": "aes128gcm",
            "TTL": str(TIME_TO_LIVE),
            "Urgency": "low" if priority < DEFAULT_PRIORITY else "high",  # a dozing Android delays "normal"
        }
        if topic:  # keyed with a secret that the push service does not have, so that it cannot test for a room's id
            secret = decode_base64(subscription.keys.auth)
            headers["Topic"] = hmac.new(secret, topic.encode(), "sha256").hexdigest()[:32]
        try:
            session, proxy = self._choose_route(url)
            async with session.post(url, data=body, headers=headers, proxy=proxy, allow_redirects=False) as response:
                if 200 <= response.status < 300:
                    return response.status
                reason = await _read_reason(response)
        except outbound.FAILURES as error:
            if isinstance(error, aiohttp.ClientConnectorError) and error.errno == errno.EACCES:
                raise _not_allowed(url.origin()) from error
            cause = outbound.describe_failure(error)
            raise UnreachableError(f"cannot reach the push service {url.origin()}: {cause}") from error
        service = f"the push service {url.origin()}"
        detail = f' ("{reason}")' if reason else ""
        if response.status in {404, 410}:
            raise NotFoundError(f"{service} does not know the subscription{detail}")
        seconds = _parse_retry_after(response.headers.get("Retry-After", ""), time.time())
        raise UnreachableError(f"{service} responded with {response.status}{detail}", retry_after=seconds)

    def _choose_route(self, url: URL) -> tuple[aiohttp.ClientSession, URL | None]:
        """Return the session and the forward proxy for an endpoint. The proxy itself may have a private address."""
        is_trusted = url.origin() in self._trusted
        proxy = proxy_for(url) if is_trusted or _find_vendor(url) else None
        return self._sessions[is_trusted or proxy is not None], proxy

    def _token(self, service: URL) -> str:
        now = time.time()
        self._tokens = {url: item for url, item in self._tokens.items() if 0 <= now - item[0] < TOKEN_REUSE}
        if service not in self._tokens:
            self._tokens[service] = now, _authorize(self._key, service, _choose_contact(URL(self.origin)))
        return self._tokens[service][1]

    def _check_endpoint(self, endpoint: str) -> URL:
        with suppress(ValueError):
            url = URL(endpoint, encoded=True)
            if _ENDPOINT.fullmatch(endpoint) and (url.port == 443 or url.origin() in self._trusted):
                return url
        raise _not_allowed(f"{endpoint!r:.80}")


def _find_vendor(endpoint: URL) -> str | None:
    return next((vendor for domain, vendor in _VENDORS.items() if f".{endpoint.raw_host}".endswith(domain)), None)


def _choose_contact(origin: URL) -> str:
    """Return the `sub` of a VAPID token. Apple refuses the token unless that contact's host resolves for Apple."""
    host = (origin.host or "").rstrip(".")
    is_public_name = "." in host and try_parse_ip(host) is None and not host.endswith(_PRIVATE_DOMAINS)
    return str(origin) if is_public_name else _ANONYMOUS_CONTACT


def _parse_retry_after(header: str, now: float) -> float:
    """Return the seconds to wait, given as a number or as a date (RFC 9110). An invalid header gives 0."""
    if header.isdecimal():
        return float(header)
    try:
        date = parsedate_to_datetime(header)
    except ValueError, OverflowError:
        return 0
    return max(0, date.replace(tzinfo=date.tzinfo or UTC).timestamp() - now)


class _Refusal(BaseModel):
    reason: str = ""  # Apple's
    message: str = ""  # Mozilla's


async def _read_reason(response: aiohttp.ClientResponse) -> str:
    """Return the reason for a refusal as a short printable line, or "". The endpoint may be hostile."""
    reason = response.headers.get(_MICROSOFT_REASON_HEADER) or await _read_body_reason(response)
    text = reason.encode(errors="replace").decode()  # a header's invalid bytes arrive as surrogates
    line = " ".join(text.split()).replace('"', "'")  # it is shown in double quotes
    return shorten(sanitize(line), MAX_REASON_LENGTH)


async def _read_body_reason(response: aiohttp.ClientResponse) -> str:
    try:
        body = await response.content.readexactly(MAX_REFUSAL_BYTES)
    except asyncio.IncompleteReadError as error:
        body = error.partial
    except aiohttp.ClientError, TimeoutError:  # the status still counts
        return ""
    try:
        refusal = _Refusal.model_validate_json(body)
    except ValidationError:
        return body.decode(errors="replace") if response.content_type == "text/plain" else ""  # Google's
    return refusal.reason or refusal.message


def encrypt(plaintext: bytes, receiver: SubscriptionKeys, key: ec.EllipticCurvePrivateKey, salt: bytes) -> bytes:
    """Encrypt at most 3,993 bytes as one `aes128gcm` record. `key` and the 16-byte `salt` must be new each time."""
    browser_key = decode_base64(receiver.p256dh)
    secret = decode_base64(receiver.auth)
    body: bytes = http_ece.encrypt(plaintext, salt=salt, private_key=key, dh=browser_key, auth_secret=secret)
    return body


def public_key(key: ec.EllipticCurvePrivateKey) -> str:
    """Return the `applicationServerKey` that a browser subscribes with."""
    point = key.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
    return base64.urlsafe_b64encode(point, padded=False).decode()


def is_public(host: str) -> bool:
    """Return whether an IP address is a unicast address on the internet."""
    address = ip_address(host)
    if isinstance(address, IPv6Address):
        if address in _NAT64:
            return is_public(str(ip_address(address.packed[-4:])))
        if address not in _GLOBAL_UNICAST or address.sixtofour:  # the others can embed a private IPv4 address
            return False
    return address.is_global and not address.is_multicast


def _open_public_socket(address: aiohttp.AddrInfoType) -> socket.socket:
    """Check the address that is really used: a name can resolve differently each time."""
    *_, (host, *_) = address
    if not is_public(str(host)):
        raise PermissionError(errno.EACCES, "not a public address, unless unibus ui runs with --push-service")
    return open_socket(address)


def _open_session(socket_factory: aiohttp.SocketFactoryType) -> aiohttp.ClientSession:
    return aiohttp.ClientSession(
        connector=Connector(socket_factory=socket_factory),
        timeout=aiohttp.ClientTimeout(total=TIMEOUT),
        cookie_jar=aiohttp.DummyCookieJar(),
        auto_decompress=False,
    )


def _not_allowed(endpoint: object) -> InvalidInputError:
    return InvalidInputError(
        f"the push endpoint {endpoint} is not allowed: it needs HTTPS on port 443 of a public address"
    )


def _authorize(key: ec.EllipticCurvePrivateKey, endpoint: URL, contact: str) -> str:
    claims = {"aud": str(endpoint.origin()), "exp": int(time.time()) + TOKEN_LIFETIME, "sub": contact}
    token = jwt.encode({"alg": "ES256"}, claims, ECKey.import_key(key))
    return f"vapid t={token}, k={public_key(key)}"
