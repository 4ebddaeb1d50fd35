"""The profile that the interface acts as: its creation on the first run, and its recovery."""

import asyncio
from typing import Any, Self

from unibus import Profile
from unibus._util.tasks import cancel_tasks
from unibus.admin import Revocation
from unibus.apps.pager.changes import Changes
from unibus.apps.ui.views.state import LinkingView
from unibus.apps.ui.wording import describe_error
from unibus.crypto.invites import DecodedToken
from unibus.errors import ConstraintError, NotFoundError, UnibusError
from unibus.profiles import init_profile, join_profile, link_profile, recover_profile, resolve_profile

SETUP_TIMEOUT = 10.0  # seconds


class Account:
    """A profile, or the name and settings with which to create one.

    Attributes:
        name: The profile's, if the command has named one.
        changes: Shared with the session, because pages show the account too.
        rejected: The bus does not accept the profile's identity.
        linking: The progress of linking this machine to an existing user.
    """

    def __init__(self, profile: Profile | None, name: str | None = None, **settings: Any) -> None:
        self.profile = profile
        self.changes = Changes()
        self.rejected = False
        self.linking: LinkingView | None = None
        self.name = name
        self._settings = settings
        self._enrolled = asyncio.Event()
        self._link_tasks: list[asyncio.Task[None]] = []

    @classmethod
    def load(cls, name: str | None, settings: dict[str, Any]) -> Self:
        """Resolve the command's options. A failed join leaves an identity behind, which is not yet an account."""
        try:
            profile = resolve_profile(name, **settings)
        except NotFoundError:
            return cls(None, name, **settings)
        enrolled = profile.bus or (profile.identity.exists() and (settings.get("url") or profile.pinned_bus()))
        return cls(profile if enrolled else None, name, **settings)

    async def wait(self) -> Profile:
        """Wait until there is a profile that is not rejected."""
        while self.profile is None or self.rejected:
            self._enrolled.clear()
            await self._enrolled.wait()
        return self.profile

    async def join(self, invite: str, handle: str) -> None:
        """Join a bus with an invite."""
        options = self._setup_options(None)
        await self.cancel_linking()
        self.use((await join_profile(invite, handle or None, **options)).profile)

    async def start_linking(self, token: DecodedToken) -> None:
        """Start linking this machine to the token's user, which outlasts a reload of the page."""
        options = self._setup_options(None)
        await self.cancel_linking()
        self.linking = LinkingView()
        self._link_tasks.append(asyncio.create_task(self._link(token, options), name="link device"))

    async def _link(self, token: DecodedToken, options: dict[str, Any]) -> None:
        def show_digits(digits: str) -> None:
            self.linking = LinkingView(digits=digits)
            self.changes.notify()

        try:
            self.use((await link_profile(token, show_digits, **options)).profile)
        except UnibusError as error:
            self.linking = LinkingView(error=describe_error(error, "local"))
        self.changes.notify()

    async def cancel_linking(self) -> None:
        """Stop waiting for the other device's approval."""
        tasks, self._link_tasks = self._link_tasks, []
        await cancel_tasks(*tasks)
        self.linking = None

    async def create(self, url: str, token: str, handle: str) -> None:
        """Create a bus and become its first admin."""
        self.use((await init_profile(token, handle, **self._setup_options(url))).profile)

    async def recover(self, code: str, url: str | None, device: str | None) -> Revocation | None:
        """Make this machine the only device of the code's user. A rejected profile keeps its address and files."""
        if self.profile is not None and self.rejected:
            files = {name: getattr(self.profile, name) for name in ("url", "identity", "ca", "client_cert", "state")}
            options: dict[str, Any] = files | {"name": self.name, "timeout": SETUP_TIMEOUT}
        else:
            options = self._setup_options(url)
        enrollment = await recover_profile(code, device, **options)
        self.use(enrollment.profile)
        return enrollment.revocation

    def retry(self) -> None:
        """Connect again after a rejection."""
        self.rejected = False
        self._enrolled.set()
        self.changes.notify()

    def use(self, profile: Profile) -> None:
        """Connect with a profile that has just been enrolled."""
        self.profile = profile
        self.rejected = False
        self.linking = None
        self._enrolled.set()

    def _setup_options(self, url: str | None) -> dict[str, Any]:
        if self.profile is not None:
            raise ConstraintError("this profile already has a bus: run unibus ui --profile NAME for another bus")
        return self._settings | {"url": url, "name": self.name, "timeout": SETUP_TIMEOUT}
