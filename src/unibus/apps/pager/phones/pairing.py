"""The paired browsers. Their file holds only hashes of codes and session tokens, and commands edit it at any time."""

import secrets
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from cryptography.hazmat.primitives.asymmetric import ec
from pydantic import BaseModel

from unibus import Profile
from unibus._machine.profile_files import ProfileFile
from unibus._util.versions import FileFormat
from unibus.admin import Invite
from unibus.apps._json_file import JsonFile, hash_secret, new_secret
from unibus.apps.pager.phones.check import PhoneCheck
from unibus.apps.pager.phones.journal import Creation, Entry, Journal, Level, list_news
from unibus.apps.pager.phones.migration import OLD_MEMBERS, convert_old_members
from unibus.apps.pager.phones.webpush import Subscription
from unibus.errors import ForbiddenError, InvalidInputError, LimitReachedError, NotFoundError, UnibusError
from unibus.model.characters import excerpt

CODE_LIFETIME = 600  # seconds
RESET_LIFETIME = 86400  # seconds
MAX_HOSTED_BROWSERS = 5
MAX_BROWSERS = 20  # beyond which only a shell or the local page can add one
MAX_NAME_LENGTH = 64
MAX_ACTION_LENGTH = 200
MAX_SIGNED_OUT = 250  # enough for all browsers of all hosted users
_CODE_ALPHABET = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"  # Crockford's base 32; twelve characters have 60 bits
_CODE_SPELLINGS = str.maketrans("OIL", "011", "- ")
# A member that restricts a browser needs a new version, or an older unibus would ignore it and grant too much. So
# `admin` only grants, and a browser that is signed out leaves `browsers`.
_FORMAT = FileFormat("pairing file", "every phone must be paired again")


class Browser(BaseModel, extra="allow"):
    """A browser that is paired, or has a code. Times are Unix seconds.

    Attributes:
        id: New for each pairing, unlike the name.
        code: The hash of the pairing code, until it is used.
        token: The hash of the session token, from then on.
        renewed_at: When the cookie was last sent again, to extend its lifetime.
        problem: Why it does not get its pushes. A passing failure does not set it.
        admin: Whether it is an administrator's browser.
        added_by: The name of the browser that asked for its code, or None for a shell and the local page.
        last_read: The id of the last journal entry that it has confirmed. No other browser can change this.
        last_pushed: The id of the last journal entry that needs no more push to it.
        sounded_at: When it last got an audible push about each other browser, by id.
        check: Its latest phone check.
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
    admin: bool = False
    added_by: str | None = None
    paired_at: float | None = None
    last_read: str = ""
    last_pushed: str = ""
    sounded_at: dict[str, float] = {}
    check: PhoneCheck | None = None

    def describe(self) -> dict[str, object]:
        """Return what lists show. `used_at` is None until the code is used."""
        shown = self.model_dump(include={"name", "used_at", "problem", "admin", "added_by", "paired_at"})
        return {**shown, "notifications": bool(self.subscription)}

    def build_entry(self, action: str, level: Level, created: Creation | None = None) -> Entry:
        """Return the journal's entry for an action of this browser, such as "invited bob"."""
        text = f"{self.name} {excerpt(action, MAX_ACTION_LENGTH)}"
        return Entry(browser_id=self.id, browser_name=self.name, text=text, level=level, created=created)


class FormerBrowser(BaseModel, extra="allow"):
    """A browser that was signed out.

    Attributes:
        token: The hash of its session token, which now gets only the `reason`.
        subscription: Set until the `reason` has been pushed to it.
        cancelled: Whether its unused links have been cancelled.
    """

    id: str
    name: str
    token: str
    at: float
    reason: str
    subscription: Subscription | None = None
    cancelled: bool = False


class _Content(BaseModel, extra="allow"):
    origin: str = ""  # the last --public-url
    device: str | None = None  # that the browsers act as
    vapid_key: str = ""  # the private scalar, in hexadecimal
    browsers: dict[str, Browser] = {}  # by id
    former: dict[str, FormerBrowser] = {}  # by id, oldest first
    last_read: str = ""  # the id of the last journal entry that the local page has confirmed
    handle: str = ""  # of a hosted user, for as long as they are hosted
    invited: bool = False  # a hosted user's invite link still works
    invite_withdrawn: bool = False  # that link was cancelled before anyone had used it
    last_reset: str = ""  # a new id for each reset of a hosted user
    former_invites: dict[str, str] = {}  # by id, the last state of the invites of users who are no longer hosted


class Pairings:
    """A profile's pairing file. Changes by other processes apply to the next lookup."""

    def __init__(self, profile: Profile) -> None:
        self._file = JsonFile(ProfileFile.UI_BROWSERS.beside(profile.state_path), _Content, _FORMAT)
        self.journal = Journal(profile)

    def browsers(self) -> Mapping[str, Browser]:
        """Return the browsers that are paired or have a valid code, by id and oldest first."""
        browsers = self._file.load().browsers
        return {key: item for key, item in browsers.items() if item.token or time.time() < item.code_expires_at}

    def former(self) -> Mapping[str, FormerBrowser]:
        """Return the browsers that were signed out, by id and oldest first."""
        return self._file.load().former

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
            with self._file.edit(revokes=True) as content:
                if content.device:
                    removed = list(content.browsers.values())
                    _sign_out(content, removed, "The device that served this browser was revoked or replaced.")
                content.device = device
        return removed

    def add(self, name: str, *, admin: bool = False, by: Browser | None = None) -> tuple[str, str]:
        """Return a pairing code, and a link that contains it. An unused code for this name stops working.

        Args:
            name: The new browser's name.
            admin: Make it an administrator's browser.
            by: The browser that asks, if one does.
        """
        if not (0 < len(name) <= MAX_NAME_LENGTH and name.isprintable()):
            raise InvalidInputError(f"invalid name {name!r:.80}: use 1 to {MAX_NAME_LENGTH} printable characters")
        with self._file.edit() as content:
            if any(item.name == name and item.token for item in content.browsers.values()):
                raise InvalidInputError(f"{name!r} is already paired: choose another name, or unpair it")
            content.browsers = {key: item for key, item in self.browsers().items() if item.name != name}
            if by and len(content.browsers) >= MAX_BROWSERS:
                raise LimitReachedError(f"you have {MAX_BROWSERS} browsers: sign one out under Settings")
            return self._add_code(content, name, CODE_LIFETIME, admin=admin, by=by)

    def find_code(self, code: str) -> Browser | None:
        """Look up a browser by its pairing code, without using that up."""
        digest = hash_secret(code.upper().translate(_CODE_SPELLINGS))
        return next((browser for browser in self.browsers().values() if browser.code == digest), None)

    def redeem(self, code: str) -> str | None:
        """Use up a code and return a session token, or None if the code is not valid."""
        found = self.find_code(code)
        if found is None:
            return None
        token = new_secret()
        with self._file.edit() as content:
            browser = content.browsers.get(found.id)
            if browser is None:  # cancelled just now
                return None
            browser.code = None
            browser.token = hash_secret(token)
            browser.used_at = time.time()
            browser.paired_at = browser.used_at
            self._record_sign_in(content, browser)
        return token

    def _record_sign_in(self, content: _Content, browser: Browser) -> None:
        action = "signed in as you"
        if browser.admin:
            action += ", as an administrator"
        if browser.added_by:
            action += f", with a code from {browser.added_by}"
        entry = browser.build_entry(action, Level.AUDIBLE)
        if not browser.added_by and content.last_read == self.journal.last_id():
            content.last_read = entry.id  # the code came from the local page's own machine
        self.journal.append(entry)
        browser.last_read = entry.id
        browser.last_pushed = entry.id

    def find(self, token: str) -> Browser | None:
        """Look up a browser by its session token."""
        digest = hash_secret(token)
        return next((browser for browser in self.browsers().values() if browser.token == digest), None)

    def update(self, key: str, **members: object) -> None:
        """Change the browser with this id, unless it has been unpaired."""
        with self._file.edit() as content:
            if browser := content.browsers.get(key):
                content.browsers[key] = browser.model_copy(update=members)

    def update_check(self, key: str, check_id: str, **members: object) -> bool:
        """Change a phone check of the browser with the id `key`. Return False if it was replaced or unpaired."""
        with self._file.edit() as content:
            browser = content.browsers.get(key)
            if browser is None or browser.check is None or browser.check.id != check_id:
                return False
            browser.check = browser.check.model_copy(update=members)
        return True

    def remove(self, name: str, by: Browser | None = None) -> Browser:
        """Sign a browser out and cancel the codes that it asked for, or cancel its own code. Return that browser.

        Args:
            name: The browser's name.
            by: The browser that asks, if one does.
        """
        with self._file.edit(revokes=True) as content:
            browser = next((item for item in content.browsers.values() if item.name == name), None)
            if browser is None:
                advice = "reload the page" if by else "see unibus ui phones"
                raise NotFoundError(f"no browser called {name!r} is paired: {advice}")
            if by:
                _require_paired(content, by)
            if by is None:
                _sign_out(content, [browser], "This browser was signed out from the machine that serves it.")
                entry = Entry(text=f"{name} was signed out on the server", level=Level.LISTED)
            elif browser.admin and not by.admin:
                raise ForbiddenError(
                    f"{name} is an administrator's browser: "
                    "sign it out from a browser that is also signed in as an administrator"
                )
            elif browser.id == by.id:
                _sign_out(content, [browser], "You signed out.")
                entry = by.build_entry("signed out", Level.SILENT)
            else:
                _sign_out(content, [browser], f"This browser was signed out by “{by.name}”.", push=True)
                entry = by.build_entry(f"signed out {name}", Level.SILENT)
        if browser.token:
            self.journal.append_revocation(entry)
        return browser

    def remove_administrators(self, reason: str) -> list[str]:
        """Sign out the administrators' browsers, cancel their codes, and return their names."""
        if not any(browser.admin for browser in self._file.load().browsers.values()):
            return []
        with self._file.edit() as content:
            browsers = [browser for browser in content.browsers.values() if browser.admin]
            _sign_out(content, browsers, reason)
        text = f"All administrators' browsers were signed out. {reason.removesuffix('.')}"
        self.journal.append_revocation(Entry(text=text, level=Level.LISTED))
        return [browser.name for browser in browsers]

    def explain(self, token: str) -> str | None:
        """Return why the browser with this session token was signed out, if that is known."""
        digest = hash_secret(token)
        return next((browser.reason for browser in self.former().values() if browser.token == digest), None)

    def remember(self, invite: str, hosted: HostedPairings, reason: str) -> None:
        """Keep the state of a hosted user's invite, and the reason for their browsers, before their file is deleted."""
        browsers = [browser.model_copy(update={"created": []}) for browser in hosted.browsers().values()]
        with self._file.edit() as content:
            content.former_invites.setdefault(invite, "used" if hosted.was_opened else "withdrawn")
            _sign_out(content, browsers, reason)

    def find_former_invite(self, invite: str) -> str | None:
        """Return the last state of an invite, if its user is no longer hosted here."""
        return self._file.load().former_invites.get(invite)

    def update_former(self, key: str, **members: object) -> None:
        """Change the browser with this id that was signed out. This is part of the sign-out."""
        with self._file.edit(revokes=True) as content:
            if key in content.former:
                content.former[key] = content.former[key].model_copy(update=members)

    def record(self, entry: Entry) -> None:
        """Add an entry to the journal. If its browser was signed out meanwhile, have the new link cancelled too."""
        self.journal.append(entry)
        if entry.created and entry.browser_id in self.former():
            self.update_former(entry.browser_id, cancelled=False)

    def last_read(self, reader: Browser | None) -> str:
        """Return the id of the last journal entry that a browser, or the local page, has confirmed."""
        return reader.last_read if reader else self._file.load().last_read

    def mark_read(self, reader: Browser | None, entry_id: str) -> None:
        """Confirm the journal up to an entry, for one browser or for the local page."""
        if reader:
            self.update(reader.id, last_read=entry_id, sounded_at={})
        else:
            with self._file.edit() as content:
                content.last_read = entry_id

    @property
    def needs_migration(self) -> bool:
        """Whether the file has inboxes or creation lists, which belong in the journal."""
        return bool(_find_old_members(self._file.load()))

    def migrate(self) -> None:
        """Move the inboxes and creation lists to the journal."""
        with self._file.edit() as content:
            earlier = self.journal.entries()
            self.journal.append(*convert_old_members(content.model_dump(), time.time()))
            for browser in content.browsers.values():
                inbox = getattr(browser, "announcements", [])
                if not inbox and not list_news(earlier, browser.last_read, browser.id):
                    browser.last_read = self.journal.last_id()
                if all(item["pushed"] for item in inbox):
                    browser.last_pushed = self.journal.last_id()
            for owner, name in _find_old_members(content):
                setattr(owner, name, [])

    def _add_code(
        self, content: _Content, name: str, lifetime: float, *, admin: bool = False, by: Browser | None = None
    ) -> tuple[str, str]:
        if not content.origin:
            raise NotFoundError(
                "phone access is not set up for this profile yet: start unibus ui --public-url https://NAME"
            )
        code = "".join(secrets.choice(_CODE_ALPHABET) for _ in range(12))
        key = secrets.token_hex(8)
        expires_at = time.time() + lifetime
        browser = Browser(id=key, name=name, code=hash_secret(code), code_expires_at=expires_at, admin=admin)
        if by:
            _require_paired(content, by)
            self.journal.check_pairing()
            created = Creation(kind="browser", id=key)
            self.journal.append(by.build_entry(f"got a pairing code for {name}", Level.LISTED, created))
            browser.added_by = by.name
        content.browsers[key] = browser
        code = f"{code[:4]}-{code[4:8]}-{code[8:]}"
        return code, f"{content.origin}/#code={code}"


class HostedPairings(Pairings):
    """The pairing file of a hosted user, whose first browser is admitted by the invite link."""

    @property
    def is_invited(self) -> bool:
        """Whether the invite link works, unless it has expired."""
        return self._file.load().invited

    @property
    def was_opened(self) -> bool:
        """Whether anyone has signed in, with the invite link or with a link that replaced it."""
        content = self._file.load()
        if content.invite_withdrawn:
            return bool(content.former) or any(browser.token for browser in content.browsers.values())
        return not content.invited

    @property
    def last_reset(self) -> str:
        """An id that each `reset` changes, or "" before the first."""
        return self._file.load().last_reset

    def find_link_status(self, expires_at: datetime) -> InviteStatus:
        """Say what has become of the invite link that lasts until `expires_at`, or of the link that replaced it."""
        if self.was_opened:
            return InviteStatus("used", expires_at)
        if not self.is_invited:
            replacement = next(iter(self._file.load().browsers.values()), None)
            if replacement is None:
                return InviteStatus("withdrawn", expires_at)
            expires_at = datetime.fromtimestamp(replacement.code_expires_at, UTC)
        return InviteStatus("open" if time.time() <= expires_at.timestamp() else "expired", expires_at)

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
        now = time.time()
        browser = Browser(
            id=key, name="Browser 1", code=None, code_expires_at=now, token=hash_secret(token), paired_at=now
        )
        with self._file.edit() as content:
            if not content.invited:
                return None
            content.browsers = {key: browser}
        return token

    def add_for(self, by: Browser) -> str:
        """Return a code for another browser. Any unused code stops working."""
        with self.journal.admit(by.id), self._file.edit() as content:
            content.browsers = {item.id: item for item in content.browsers.values() if item.token}
            if len(content.browsers) >= MAX_HOSTED_BROWSERS:
                raise LimitReachedError(f"a hosted user can have {MAX_HOSTED_BROWSERS} browsers")
            names = [f"Browser {number + 1}" for number in range(MAX_HOSTED_BROWSERS)]
            taken = {item.name for item in content.browsers.values()}
            name = next(name for name in names if name not in taken)
            return self._add_code(content, name, CODE_LIFETIME, by=by)[0]

    def cancel_links(self) -> None:
        """Cancel the invite link and the link of a reset, if they are unused."""
        unused = [item.id for item in self.browsers().values() if self.is_invited or not (item.token or item.added_by)]
        if unused or self.is_invited:
            with self._file.edit(revokes=True) as content:
                content.browsers = {key: item for key, item in content.browsers.items() if key not in unused}
                _withdraw_invite(content)

    def reset(self, by: str = "Whoever runs this site", lifetime: int = RESET_LIFETIME) -> tuple[str, str]:
        """Unpair all browsers, cancel all codes and the invite link, and return a new code and its link."""
        with self._file.edit(revokes=True) as content:
            was_paired = any(browser.token for browser in content.browsers.values())
            reason = f"{by} signed out all your browsers. Ask for a new link."
            _sign_out(content, list(content.browsers.values()), reason, push=True)
            _withdraw_invite(content)
            content.last_reset = secrets.token_hex(8)
            code, link = self._add_code(content, "Browser 1", lifetime)
        if was_paired:
            self.journal.append_revocation(Entry(text=f"{by} signed out all your browsers", level=Level.LISTED))
        return code, link


def hosted_directory(owner: Profile) -> Path:
    """Return the directory for the files of the users that a profile hosts."""
    return ProfileFile.HOSTED_USERS.beside(owner.state_path)


def hosted_profile(owner: Profile, invite: str) -> Profile:
    """Return a hosted user's profile. It has the owner's address and CAs, never a token's, which anyone can edit."""
    return replace(owner, identity=hosted_directory(owner) / f"{invite}.nk", state=None)


def hosted_profiles(owner: Profile) -> list[Profile]:
    """Return a profile for each hosted identity, including those that have not joined yet or have moved out."""
    return [hosted_profile(owner, path.stem) for path in sorted(hosted_directory(owner).glob("*.nk"))]


def find_hosted(owner: Profile, handle: str) -> tuple[Profile, HostedPairings]:
    """Return the files of a user whom a profile hosts. Other users' damaged files are skipped."""
    for profile in hosted_profiles(owner):
        pairings = HostedPairings(profile)
        with suppress(UnibusError):
            if handle and pairings.handle == handle:
                return profile, pairings
    raise NotFoundError(f"this site hosts nobody called {handle!r}")


class InviteStatus(NamedTuple):
    """An `Invite.state` or "unknown", and when the invite, or the link that has replaced it, expires."""

    state: str
    expires_at: datetime


def find_invite_status(owner: Profile, invite: Invite) -> InviteStatus:
    """Say whether an invite's recipient has used it. For a link, only the `owner` who hosts its user can tell.

    A host joins with an invite at once, so for a link, the directory's "used" says nothing about the person.
    """
    if invite.state != "used" or invite.host is None:
        return InviteStatus(invite.state, invite.expires_at)
    profile = hosted_profile(owner, invite.id)
    with suppress(UnibusError):  # one user's damaged file must not hide all invites
        if state := Pairings(owner).find_former_invite(invite.id):
            return InviteStatus(state, invite.expires_at)
        if profile.identity.exists():
            return HostedPairings(profile).find_link_status(invite.expires_at)
    return InviteStatus("unknown", invite.expires_at)


def cancel_open_link(owner: Profile, invite: Invite) -> bool:
    """Cancel an invite if it is an unopened link that `owner` hosts, and return whether it was."""
    is_open_link = invite.state == "used" and find_invite_status(owner, invite).state == "open"
    if is_open_link:
        HostedPairings(hosted_profile(owner, invite.id)).cancel_links()
    return is_open_link


def _withdraw_invite(content: _Content) -> None:
    content.invite_withdrawn |= content.invited
    content.invited = False


def _require_paired(content: _Content, browser: Browser) -> None:
    """This is checked under the lock, or a thief's last request could outlast the sign-out."""
    if browser.id not in content.browsers:
        raise ForbiddenError("this browser is not paired")


def _find_old_members(content: _Content) -> list[tuple[BaseModel, str]]:
    owners = [content, *content.browsers.values(), *content.former.values()]
    return [(owner, name) for owner in owners for name in OLD_MEMBERS if getattr(owner, name, None)]


def _sign_out(content: _Content, browsers: list[Browser], reason: str, *, push: bool = False) -> None:
    for browser in browsers:
        content.browsers.pop(browser.id, None)
        content.browsers = {
            key: item for key, item in content.browsers.items() if item.token or item.added_by != browser.name
        }
        if browser.token:
            content.former[browser.id] = FormerBrowser(
                id=browser.id,
                name=browser.name,
                token=browser.token,
                at=time.time(),
                reason=reason,
                subscription=browser.subscription if push else None,
                created=getattr(browser, "created", []),  # a creation list that is not migrated yet
            )
    for key in list(content.former)[:-MAX_SIGNED_OUT]:
        del content.former[key]
