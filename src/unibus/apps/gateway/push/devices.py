"""The paired devices, and the key with which the gateway identifies itself to push services."""

import base64
import secrets
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Literal

from cryptography.hazmat.primitives.asymmetric import ec
from pydantic import BaseModel, Field, field_validator

from unibus._util.versions import FileFormat
from unibus.apps.gateway.json_file import JsonFile
from unibus.apps.gateway.tokens import hash_secret
from unibus.errors import InvalidInputError, NotFoundError

CODE_LIFETIME = 900  # seconds
_CODE_ALPHABET = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"  # Crockford's base 32; twelve characters have 60 bits
_CODE_SPELLINGS = str.maketrans("OIL", "011", "- ")
_FORMAT = FileFormat("device file", "every device must be paired again")


def decode_key(text: str) -> bytes:
    """Decode base64url with or without padding."""
    return base64.urlsafe_b64decode(text + "==")


class SubscriptionKeys(BaseModel, frozen=True, extra="allow"):
    """A browser's public key and authentication secret (RFC 8291), in base64url."""

    p256dh: str
    auth: str

    @field_validator("p256dh")
    @classmethod
    def _check_public_key(cls, text: str) -> str:
        ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), decode_key(text))
        return text

    @field_validator("auth")
    @classmethod
    def _check_secret(cls, text: str) -> str:
        if len(decode_key(text)) != 16:
            raise ValueError("expected 16 bytes")
        return text


class Subscription(BaseModel, frozen=True, extra="allow"):
    """The result of `PushSubscription.toJSON()` in a browser."""

    endpoint: Annotated[str, Field(max_length=2048)]
    keys: SubscriptionKeys

    def dump_known(self) -> bytes:
        """Return JSON without unknown members, which are kept for a newer unibus and must not come from a browser."""
        return self.model_dump_json(include={"endpoint": True, "keys": {"p256dh", "auth"}}).encode()


class Device(BaseModel, extra="allow"):
    """A browser that receives notifications. Times are Unix seconds.

    Attributes:
        id: Names the device's durable cursors.
        read: Room ids by name.
        code: The hash of the pairing code, until it is used.
        page: The URL of the page that paired the device, which its notifications open.
        problem: Why the last push failed.
    """

    id: str
    read: dict[str, str]
    min_priority: int
    code: str | None
    code_expires_at: float
    paired_at: float | None = None
    subscription: Subscription | None = None
    page: str = ""
    problem: str | None = None

    @property
    def state(self) -> Literal["waiting", "expired", "failing", "active"]:
        """Whether the device awaits pairing, needs a new code, or is paired."""
        if self.subscription is None:
            return "waiting" if self.code and time.time() < self.code_expires_at else "expired"
        return "failing" if self.problem else "active"


class _Content(BaseModel):
    vapid_key: str = ""  # the private scalar, in hexadecimal
    devices: dict[str, Device] = {}


class DeviceStore:
    """The device file. Changes by other processes apply to the next lookup."""

    def __init__(self, path: Path) -> None:
        self._file = JsonFile(path, _Content, _FORMAT)

    def devices(self) -> Mapping[str, Device]:
        """Return all devices by name, oldest first."""
        return self._file.load().devices

    def vapid_key(self) -> ec.EllipticCurvePrivateKey:
        """Return the signing key, which is created with the first device."""
        if not (scalar := self._file.load().vapid_key):
            raise NotFoundError("this gateway has no devices yet: run unibus gateway push add")
        return ec.derive_private_key(int(scalar, 16), ec.SECP256R1())

    def add(self, name: str, read: dict[str, str], min_priority: int) -> str:
        """Return a pairing code for a device. One that has expired resumes where it stopped."""
        code = "".join(secrets.choice(_CODE_ALPHABET) for _ in range(12))
        device = Device(
            id=secrets.token_hex(8),
            read=read,
            min_priority=min_priority,
            code=hash_secret(code),
            code_expires_at=time.time() + CODE_LIFETIME,
        )
        with self._file.edit() as content:
            if old := content.devices.get(name):
                if old.subscription is not None:
                    raise InvalidInputError(f"a device called {name!r} is paired: choose another name, or revoke it")
                if old.read == read:
                    device.id, device.paired_at = old.id, old.paired_at
            content.devices[name] = device
            if not content.vapid_key:
                content.vapid_key = f"{ec.generate_private_key(ec.SECP256R1()).private_numbers().private_value:x}"
        return f"{code[:4]}-{code[4:8]}-{code[8:]}"

    def find_code(self, code: str) -> str | None:
        """Return the name of the device that this code pairs, if it is still valid."""
        digest = hash_secret(code.upper().translate(_CODE_SPELLINGS))
        waiting = {device.code: name for name, device in self.devices().items() if device.state == "waiting"}
        return waiting.get(digest)

    def pair(self, code: str, subscription: Subscription, page: str) -> None:
        """Use up a code."""
        with self._file.edit() as content:
            if (name := self.find_code(code)) is None:
                raise NotFoundError("the code was used or revoked meanwhile: run unibus gateway push add again")
            device = content.devices[name]
            device.code, device.page = None, page
            device.subscription = Subscription.model_validate_json(subscription.dump_known())
            device.paired_at = device.paired_at or time.time()

    def is_current(self, name: str, device: Device) -> bool:
        """Return whether a device is still paired as it was when it was loaded."""
        current = self.devices().get(name)
        return current is not None and (current.id, current.subscription) == (device.id, device.subscription)

    @contextmanager
    def update(self, name: str, device: Device) -> Iterator[Device]:
        """Yield the saved device to change. If it was revoked or paired again, the change has no effect."""
        with self._file.edit() as content:
            yield content.devices[name] if self.is_current(name, device) else device.model_copy()

    def revoke(self, name: str) -> None:
        """Delete a device."""
        with self._file.edit() as content:
            if content.devices.pop(name, None) is None:
                raise NotFoundError(f"there is no device called {name!r}: see unibus gateway push list")
