"""The link for a server's first run. Its file has only a hash, and is deleted when that is finished."""

import secrets
import time

from pydantic import BaseModel

from unibus import Profile
from unibus._errors import describe_os_error
from unibus._machine.profile_files import ProfileFile
from unibus._machine.server_layout import ServerLayout
from unibus._util.versions import FileFormat
from unibus.apps._json_file import JsonFile, hash_secret
from unibus.client._config.profiles import draft_profile
from unibus.errors import KeyStoreError, NotFoundError
from unibus.profiles import resolve_profile
lazy from unibus.apps.pager.phones.pairing import Pairings

LINK_LIFETIME = 3600  # seconds
_FORMAT = FileFormat("setup file", "an unfinished first run must be finished with commands")


class _Content(BaseModel):
    secret: str = ""  # the hash of the link's
    expires_at: float = 0
    started: bool = False  # set before the link creates the bus


class SetupLink:
    """The current link of a profile, which need not be saved yet. Changes by other processes apply at once."""

    def __init__(self, profile: Profile, layout: ServerLayout) -> None:
        self._layout = layout
        self._path = ProfileFile.UI_SETUP.beside(profile.state_path)
        self._file = JsonFile(self._path, _Content, _FORMAT)

    @property
    def is_pending(self) -> bool:
        """Whether the first run is unfinished. A bus that a command has created or restored has none."""
        return self._path.exists() and (self._file.load().started or not self._layout.has_bus())

    def renew(self) -> str:
        """Return a new secret. Any earlier one stops working."""
        secret = secrets.token_urlsafe(24)
        with self._file.edit() as content:
            content.secret = hash_secret(secret)
            content.expires_at = time.time() + LINK_LIFETIME
        return secret

    def mark_started(self) -> None:
        """Record that the bus, if there is one from now on, was created with the link."""
        with self._file.edit() as content:
            content.started = True

    def accepts(self, secret: str) -> bool:
        """Return whether a secret works now."""
        content = self._file.load()
        return self.is_pending and content.secret == hash_secret(secret) and time.time() < content.expires_at


def find_owner(name: str | None) -> Profile:
    """Return the profile with this name, or else the current one. If there is none, return the one to create."""
    try:
        return resolve_profile(name)
    except NotFoundError:
        return draft_profile(name)


def close_link(profile: Profile) -> None:
    """End the first run for good, if there is one."""
    path = ProfileFile.UI_SETUP.beside(profile.state_path)
    try:
        if path.exists():
            path.unlink()
    except OSError as error:
        raise KeyStoreError(f"cannot delete {path}: {describe_os_error(error)}") from error


def renew_link(origin: str, layout: ServerLayout, profile_name: str | None = None) -> str | None:
    """Return a new link for the first run, which lasts an hour, or None if there is nothing to set up.

    Call it once the node listens. The interface may already be running.

    Args:
        origin: The server's public address.
        layout: Its files.
        profile_name: The interface's profile, if that is not the current one.

    Raises:
        KeyStoreError: A file cannot be read or written.
    """
    profile = find_owner(profile_name)
    link = SetupLink(profile, layout)
    is_new = layout.token_path.exists() and profile.bus is None and profile.pinned_bus() is None
    if not is_new and not link.is_pending:
        close_link(profile)  # or it would return if the node lost its data
        return None
    return f"{origin}/#setup={link.renew()}"


def sign_out_after_restore(profile: Profile) -> list[str]:
    """Sign out the administrators' browsers, and return their names. The backup may be older than a theft."""
    close_link(profile)
    reason = "The server was restored from a backup."
    return Pairings(profile).remove_administrators(reason)
