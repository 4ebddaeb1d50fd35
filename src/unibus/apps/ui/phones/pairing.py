"""The paired browsers. Their file holds only hashes of codes and session tokens, and commands edit it at any time."""

import secrets
import time
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ec
from pydantic import BaseModel

from unibus import Profile
from unibus._util.profile_files import ProfileFile
from unibus._util.versions import FileFormat
from unibus.apps._json_file import JsonFile, hash_secret
from unibus.apps.ui.launch import new_secret
from unibus.apps.ui.phones.webpush import Subscription
from unibus.errors import ForbiddenError, InvalidInputError, LimitReachedError, NotFoundError

CODE_LIFETIME = 600  # seconds
RESET_LIFETIME = 86400  # seconds
MAX_HOSTED_BROWSERS = 5
MAX_NAME_LENGTH = 64
_CODE_ALPHABET = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"  # Crockford's base 32; twelve characters have 60 bits
_CODE_SPELLINGS = str.maketrans("OIL", "011", "- ")
# A member that restricts a browser needs a new version, or an older unibus would ignore it and grant too much.
_FORMAT = FileFormat("pairing file", "every phone must be paired again")


class Browser(BaseModel, extra="allow"):
    """A browser that is paired, or has a code. Times are Unix seconds.

    Attributes:
        id: New for each pairing, unlike the name.
        code: The hash of the pairing code, until it is used.
        token: The hash of the session token, from then on.
        renewed_at: When the cookie was last sent again, to extend its lifetime.
        problem: Why it does not get its pushes. A passing failure does not set it.
    """

    id: str
    name: str
    code: str | None
    code_expires_at: float
    token: str | None = None
    used_at: float | None = None
    renewed_at: float | None = None
    subscription: Subscription | None = None
    problem: str | None = None

    def describe(self) -> dict[str, object]:
        """Return what lists show. `used_at` is None until the code is used."""
        return {**self.model_dump(include={"name", "used_at", "problem"}), "notifications": bool(self.subscription)}


class _Content(BaseModel):
    origin: str = ""  # the last --public-url
    device: str | None = None  # that the browsers act as
    vapid_key: str = ""  # the private scalar, in hexadecimal
    browsers: dict[str, Browser] = {}  # by id
    handle: str = ""  # of a hosted user, for as long as they are hosted
    invited: bool = False  # a hosted user's invite link still works
    last_reset: str = ""  # a new id for each reset of a hosted user


class Pairings:
    """A profile's pairing file. Changes by other processes apply to the next lookup."""

    def __init__(self, profile: Profile) -> None:
        self._file = JsonFile(ProfileFile.UI_BROWSERS.beside(profile.state_path), _Content, _FORMAT)

    def browsers(self) -> Mapping[str, Browser]:
        """Return the browsers that are paired or have a valid code, by id and oldest first."""
        browsers = self._file.load().browsers
        return {key: item for key, item in browsers.items() if item.token or time.time() < item.code_expires_at}

    @property
    def handle(self) -> str:
        """The handle of a hosted user, and otherwise ""."""
        return self._file.load().handle

    def publish(self, origin: str) -> ec.EllipticCurvePrivateKey:
        """Save the address for pairing links, and return the key that identifies this interface to push services."""
        if self._file.load().origin != origin:
            with self._file.edit() as content:
                key = ec.generate_private_key(ec.SECP256R1())
                content.origin = origin
                content.vapid_key = content.vapid_key or f"{key.private_numbers().private_value:x}"
        return ec.derive_private_key(int(self._file.load().vapid_key, 16), ec.SECP256R1())

    def bind(self, device: str | None) -> list[Browser]:
        """Unpair and return any other device's browsers, which a recovery must not revive. None means revoked."""
        removed: list[Browser] = []
        if self._file.load().device != device:
            with self._file.edit() as content:
                if content.device:
                    removed, content.browsers = list(content.browsers.values()), {}
                content.device = device
        return removed

    def add(self, name: str) -> tuple[str, str]:
        """Return a pairing code, and a link that contains it. An unused code for this name stops working."""
        if not (0 < len(name) <= MAX_NAME_LENGTH and name.isprintable()):
            raise InvalidInputError(f"invalid name {name!r:.80}: use 1 to {MAX_NAME_LENGTH} printable characters")
        with self._file.edit() as content:
            if any(item.name == name and item.token for item in content.browsers.values()):
                raise InvalidInputError(f"{name!r} is already paired: choose another name, or unpair it")
            content.browsers = {key: item for key, item in self.browsers().items() if item.name != name}
            return _add_code(content, name, CODE_LIFETIME)

    def find_code(self, code: str) -> Browser | None:
        """Look up a browser by its pairing code, without using that up."""
        digest = hash_secret(code.upper().translate(_CODE_SPELLINGS))
        return next((browser for browser in self.browsers().values() if browser.code == digest), None)

    def redeem(self, code: str) -> str | None:
        """Use up a code and return a session token, or None if the code is not valid."""
        if (browser := self.find_code(code)) is None:
            return None
        token = new_secret()
        self.update(browser.id, code=None, token=hash_secret(token), used_at=time.time())
        return token

    def find(self, token: str) -> Browser | None:
        """Look up a browser by its session token."""
        digest = hash_secret(token)
        return next((browser for browser in self.browsers().values() if browser.token == digest), None)

    def update(self, key: str, **members: object) -> None:
        """Change the browser with this id, unless it has been unpaired."""
        with self._file.edit() as content:
            if browser := content.browsers.get(key):
                content.browsers[key] = browser.model_copy(update=members)

    def remove(self, name: str) -> None:
        """Unpair a browser, or cancel its code."""
        with self._file.edit() as content:
            if all(item.name != name for item in content.browsers.values()):
                raise NotFoundError(f"no browser called {name!r} is paired: see unibus ui phones")
            content.browsers = {key: item for key, item in content.browsers.items() if item.name != name}


class HostedPairings(Pairings):
    """The pairing file of a hosted user, whose first browser is admitted by the invite link."""

    @property
    def is_invited(self) -> bool:
        """Whether the invite link works, unless it has expired."""
        return self._file.load().invited

    @property
    def last_reset(self) -> str:
        """An id that each `reset` changes, or "" before the first."""
        return self._file.load().last_reset

    def set_invited(self, *, invited: bool) -> None:
        """Let the invite link work, or end that."""
        if self.is_invited != invited:
            with self._file.edit() as content:
                content.invited = invited

    def set_handle(self, handle: str) -> None:
        """Record who the user is. "" means that they are no longer hosted, and unpairs all browsers."""
        if self.handle != handle:
            with self._file.edit() as content:
                content.handle = handle
                if not handle:
                    content.browsers = {}
                    content.invited = False

    def redeem_invite(self) -> str | None:
        """Return a session token in place of any earlier one, whose response may be lost, or None if it is too late."""
        key = secrets.token_hex(8)
        token = new_secret()
        browser = Browser(id=key, name="Browser 1", code=None, code_expires_at=time.time(), token=hash_secret(token))
        with self._file.edit() as content:
            if not content.invited:
                return None
            content.browsers = {key: browser}
        return token

    def add_for(self, key: str) -> str:
        """Return a code for another browser to the one with this id. Any unused code stops working."""
        with self._file.edit() as content:
            content.browsers = {item.id: item for item in content.browsers.values() if item.token}
            if key not in content.browsers:  # checked under the lock, or a thief's code could outlast a reset
                raise ForbiddenError("this browser is not paired")
            if len(content.browsers) >= MAX_HOSTED_BROWSERS:
                raise LimitReachedError(f"a hosted user can have {MAX_HOSTED_BROWSERS} browsers")
            return _add_code(content, f"Browser {len(content.browsers) + 1}", CODE_LIFETIME)[0]

    def reset(self) -> tuple[str, str]:
        """Unpair all browsers, cancel all codes and the invite link, and return a new code and its link."""
        with self._file.edit() as content:
            content.browsers = {}
            content.invited = False
            content.last_reset = secrets.token_hex(8)
            return _add_code(content, "Browser 1", RESET_LIFETIME)


def hosted_directory(owner: Profile) -> Path:
    """Return the directory for the files of the users that a profile hosts."""
    return ProfileFile.HOSTED_USERS.beside(owner.state_path)


def hosted_profile(owner: Profile, invite: str) -> Profile:
    """Return a hosted user's profile. It has the owner's address and CAs, never a token's, which anyone can edit."""
    return replace(owner, identity=hosted_directory(owner) / f"{invite}.nk", state=None)


def hosted_profiles(owner: Profile) -> list[Profile]:
    """Return a profile for each hosted identity, including those that have not joined yet or have moved out."""
    return [hosted_profile(owner, path.stem) for path in sorted(hosted_directory(owner).glob("*.nk"))]


def _add_code(content: _Content, name: str, lifetime: float) -> tuple[str, str]:
    if not content.origin:
        raise NotFoundError("this profile serves no phones yet: start unibus ui --public-url https://NAME")
    code = "".join(secrets.choice(_CODE_ALPHABET) for _ in range(12))
    key = secrets.token_hex(8)
    content.browsers[key] = Browser(id=key, name=name, code=hash_secret(code), code_expires_at=time.time() + lifetime)
    code = f"{code[:4]}-{code[4:8]}-{code[8:]}"
    return code, f"{content.origin}/#code={code}"
