"""The profile that the interface acts as, and its creation on the first run."""

import asyncio
from pathlib import Path
from typing import Any, Self

from unibus import Profile, init_profile, join_profile, resolve_profile
from unibus.errors import ConstraintError, NotFoundError

SETUP_TIMEOUT = 10.0  # seconds


class Account:
    """A profile, or the name and settings with which to create one."""

    def __init__(self, profile: Profile | None, name: str | None = None, **settings: Any) -> None:
        self.profile = profile
        self._name = name
        self._settings = settings
        self._created = asyncio.Event()

    @classmethod
    def load(cls, name: str | None, settings: dict[str, Path | str | None]) -> Self:
        """Resolve the command's options. A failed join leaves an identity behind, which is not yet an account."""
        try:
            profile = resolve_profile(name, **settings)
        except NotFoundError:
            return cls(None, name, **settings)
        enrolled = profile.bus or (profile.identity.exists() and (settings.get("url") or profile.pinned_bus()))
        return cls(profile if enrolled else None, name, **settings)

    async def wait(self) -> Profile:
        """Wait until there is a profile."""
        while self.profile is None:
            await self._created.wait()
        return self.profile

    async def join(self, invite: str, handle: str) -> None:
        """Join a bus with an invite."""
        self.profile = (await join_profile(invite.strip(), handle or None, **self._setup_options(None))).profile
        self._created.set()

    async def create(self, url: str, token: str, handle: str) -> None:
        """Create a bus and become its first admin."""
        self.profile = (await init_profile(token, handle, **self._setup_options(url))).profile
        self._created.set()

    def _setup_options(self, url: str | None) -> dict[str, Any]:
        if self.profile is not None:
            raise ConstraintError("this profile already has a bus: run unibus ui --profile NAME for another")
        return self._settings | {"url": url, "name": self._name, "timeout": SETUP_TIMEOUT}
