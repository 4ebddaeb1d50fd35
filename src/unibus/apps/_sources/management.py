"""Manages the sources of a gateway on this machine, for the command line and the web interface.

Changes go to the token file, which the gateway follows, so they work whether or not the gateway runs.
"""

import time
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass
from functools import partial
from typing import ClassVar, Self

import aiohttp

from unibus import Client, Profile, User, connect, profiles
from unibus._errors import StartupError
from unibus._machine.profile_files import ProfileFile
from unibus._machine.server_layout import GATEWAY_NAME, SHADOWED_ROOMS, ServerLayout, ServerPorts
from unibus._util.files import read_text
from unibus.apps._json_file import hash_secret
from unibus.apps._sources import check_rules
from unibus.apps._sources.check_state import Check, CheckFiles, Result, check_key
from unibus.apps._sources.schedule import Schedule
from unibus.apps._sources.status import LastMessage, StatusFile
from unibus.apps._sources.tokens import (
    PING_PATH,
    TEST_PATH,
    Budget,
    CheckSettings,
    Token,
    new_ping_secret,
    open_tokens,
)
from unibus.errors import (
    InvalidInputError,
    KeyStoreError,
    NotFoundError,
    UnavailableError,
)
from unibus.errors._remedies import Advice, Remedy
from unibus.model.paging import MAX_PERIOD

DEFAULT_URL = f"http://127.0.0.1:{ServerPorts().gateway}"
PROBE_TIMEOUT = 5.0  # seconds
SEND_TIMEOUT = 15.0  # seconds
MIN_BUDGET = 2**20  # bytes a day, in which the largest message fits
Connect = Callable[[], AbstractAsyncContextManager[Client]]


@dataclass(frozen=True, slots=True)
class SourceReport:
    """How a token is doing. Times are Unix seconds.

    Attributes:
        message: The last message that it published.
        heard_at: When it last published or requested its ping URL.
        due_at: The deadline of its check.
        results: The history of its check, oldest first.
        ping_at: When its check last had a successful ping, or 0.
        next_run_at: When the run that its check waits for is, or was, scheduled.
    """

    state: check_rules.SourceState
    message: LastMessage | None
    heard_at: float | None
    due_at: float | None = None
    results: tuple[Result, ...] = ()
    ping_at: float = 0
    next_run_at: float | None = None
    progress: check_rules.Progress | None = None


class LocalGateway:
    """The gateway that runs with `profile`. `open_client` connects with that profile."""

    demo_profiles: ClassVar[dict[str | None, Profile]] = {}
    """By bus id, for `find`. The demo cannot save its profile, because this machine may have a real gateway."""

    def __init__(self, profile: Profile, open_client: Connect | None = None) -> None:
        self.profile = profile
        self.tokens = open_tokens(profile)
        self.status = StatusFile(ProfileFile.GATEWAY_STATUS.beside(profile.state_path))
        self.checks = CheckFiles(ProfileFile.GATEWAY_CHECKS.beside(profile.state_path))
        self.connect = open_client or partial(connect, profile=profile, send_timeout=SEND_TIMEOUT)

    @classmethod
    def find(cls, bus: str | None) -> Self | None:
        """Return the gateway of the profile `gateway`, or None unless that exists and is on the bus with this id."""
        try:
            profile = cls.demo_profiles.get(bus) or profiles.load_profile(GATEWAY_NAME)
        except NotFoundError:
            return None
        return cls(profile) if bus and bus == (profile.bus or profile.pinned_bus()) else None

    @property
    def url(self) -> str:
        """The address for senders, as of the gateway's last or imminent start, without a final slash."""
        return self._read_url() or self._find_server() or DEFAULT_URL

    @property
    def has_run(self) -> bool:
        """Whether the gateway has ever been started with this profile."""
        return self._read_url() is not None

    def _read_url(self) -> str | None:
        with suppress(OSError, ValueError):
            return ProfileFile.GATEWAY_URL.beside(self.profile.state_path).read_text().rstrip("/")
        return None

    def _find_server(self) -> str | None:
        """Return the address of the running `unibus serve`, if any. It starts this gateway only once it has a token."""
        if self.profile.name != GATEWAY_NAME:
            return None
        with suppress(OSError, StartupError):
            layout = ServerLayout.load()
            if layout.find_proxy():
                return read_text(layout.origin_path)
        return None

    async def probe(self, *, ignore_lost_rooms: bool = False) -> str | None:
        """Return what is wrong with the gateway's process, as a clause, or None if it is healthy."""
        url = self.status.load().local_url
        if not url:
            return "it has not been started"
        report = await _request_health(url)
        if report is None:
            return f"it does not respond at {url}"
        if report == {"healthy": True}:
            return None
        if lost_rooms := self.status.load().lost_rooms:
            if ignore_lost_rooms:
                return None
            return f"it delivers, but not in every room ({'; '.join(lost_rooms.values())})"
        return "it runs but cannot deliver, and its log says why"

    def find_user(self, client: Client) -> User:
        """Return the gateway's user, or raise NotFoundError if it was revoked. `client` can be anyone's."""
        device_id = profiles.load_identity(self.profile.identity).device_id
        device = client.admin.directory.devices.get(device_id)
        if device is None:
            raise NotFoundError("the gateway's user is not on this bus: run unibus gateway init --room ROOM")
        return client.find_user(device.user_id)

    def check_new(self, token: Token) -> None:
        """Raise InvalidInputError if a token's name is taken, or if the server uses its room's path."""
        self.tokens.check_name_is_free(token.name)
        shadowed = sorted(SHADOWED_ROOMS.intersection(token.read | token.write))
        if shadowed and (self.status.load().in_server or self._find_server()):
            raise InvalidInputError(
                f"this server uses the path /{shadowed[0]} itself, so senders could not reach a room of that name: "
                "choose another room"
            )

    def report(self, token: Token) -> SourceReport:
        """Read what the gateway has saved of a token, and apply the changes that the gateway has yet to see."""
        activity = self.status.load().activity_of(token)
        times = [activity.message.at] if activity.message else []
        settings = token.heartbeat
        if settings is None:
            is_new = token.write and token.created_at and not activity.message  # undated tokens have no record
            return SourceReport("new" if is_new else "ok", activity.message, max(times, default=None))
        now = time.time()
        saved = self.checks.load(check_key(token)) or Check.empty(token)
        check = check_rules.reconcile(saved, settings, activity, now, running_at=now)
        times += [result.at for result in saved.results if result.is_ping]
        return SourceReport(
            state=check_rules.state_of(check, settings, now),
            message=activity.message,
            heard_at=max(times, default=None),
            due_at=check_rules.due_at(check, settings),
            results=saved.results,
            ping_at=check.ping_at,
            next_run_at=check_rules.awaited_run(check, settings),
            progress=check_rules.progress_of(check, settings, now),
        )

    def add(self, token: Token, schedule: Schedule | None) -> tuple[str, str | None]:
        """Save a token with its schedule, if any. Return its secret and its ping URL. It is all or nothing."""
        self.check_new(token)
        secret = self.tokens.add(token)
        if schedule is None:
            return secret, None
        try:
            return secret, self.set_schedule(token.name, schedule)
        except BaseException:
            self.tokens.revoke(token.name)
            raise

    def replace_secrets(self, name: str) -> tuple[str, str | None]:
        """Return a token's new secret, and its new ping URL if it has a check. The old ones stop working."""
        secret, ping_secret = self.tokens.replace_secrets(name)
        return secret, f"{self.url}{PING_PATH}/{ping_secret}" if ping_secret else None

    def set_schedule(self, name: str, schedule: Schedule) -> str | None:
        """Expect a token's pings on this schedule from now on. That ends a pause, and resolves the check's alert.

        Returns:
            Its new ping URL, or None if it had a check before, and so keeps its URL.

        Raises:
            InvalidInputError: The token only reads.
        """
        token = self.tokens.get(name)
        token.first_room_id()  # raises unless the check has a room for its alerts
        retired = token.heartbeat.retired if token.heartbeat else True
        secret = new_ping_secret()
        ping_hash = token.heartbeat.ping_hash if token.heartbeat else hash_secret(secret)
        settings = CheckSettings(**schedule.model_dump(), ping_hash=ping_hash, set_at=time.time(), retired=retired)
        self.tokens.set_check_settings(name, settings)
        return None if token.heartbeat else f"{self.url}{PING_PATH}/{secret}"

    def pause(self, name: str, until: float) -> None:
        """Resolve a check's alert, and raise none before `until`, in Unix seconds. The next deadline runs from then.

        Raises:
            InvalidInputError: The token has no check, or the time is not within the next 366 days.
        """
        self.require_check(name)
        now = time.time()
        if not now < until <= now + MAX_PERIOD:
            raise InvalidInputError("a pause must end in the future, and within 366 days")
        changes = {"set_at": now, "paused_until": until}
        self.tokens.update_check_settings(name, lambda settings: settings.model_copy(update=changes))

    def resume(self, name: str) -> None:
        """End a check's pause now, if it has one."""
        self.require_check(name)
        self.tokens.update_check_settings(name, lambda settings: settings.resume(time.time()))

    def require_check(self, name: str) -> Token:
        """Return the token with this name, or raise InvalidInputError if it has no check."""
        token = self.tokens.get(name)
        if token.heartbeat is None:
            raise InvalidInputError(Advice(f"token {name!r} has no check", Remedy.SET_SCHEDULE, name=name))
        return token

    def remove_check(self, name: str) -> None:
        """Remove a token's check, which resolves its alert. Its ping URL stops working."""
        self.tokens.set_check_settings(name, None)

    def set_budget(self, name: str, *, messages: int | None = None, files: int | None = None) -> Budget:
        """Set the bytes that a token may store in a day, and return its budget. None leaves a size as it is."""
        sizes = {"messages": messages, "files": files}
        changes = {part: size for part, size in sizes.items() if size is not None}
        if any(size < MIN_BUDGET for size in changes.values()):
            raise InvalidInputError("a budget must be at least 1M: give a size with its unit, such as 50M")
        budget = self.tokens.get(name).effective_budget.model_copy(update=changes)
        if changes:
            self.tokens.set_budget(name, budget)
        return budget

    async def send_test(self, name: str) -> None:
        """Have the running gateway send a message in a token's name. It is neither a ping nor the token's last message.

        Raises:
            InvalidInputError: The token only reads.
            UnavailableError: The gateway does not respond, or cannot store the message.
        """
        self.tokens.get(name).first_room_id()
        url = self.status.load().local_url
        if not url:
            raise UnavailableError("the gateway has not been started, so no message of this source can arrive")
        with self.tokens.allow_test(name) as secret:
            await _request_test(url, secret)


def find_gateway_handle(client: Client) -> str:
    """Return the handle of the user in the profile `gateway`, or the default handle if there is no such user."""
    with suppress(NotFoundError, KeyStoreError):  # the gateway reports a damaged file itself
        gateway = LocalGateway.find(client.id)
        if gateway:
            return gateway.find_user(client).handle
    return GATEWAY_NAME


async def _request_health(url: str) -> object:
    """Return the gateway's health report, or None if the gateway does not respond."""
    try:
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(PROBE_TIMEOUT)) as session,
            # Its certificate is for its public name, and the request carries no secret.
            session.get(f"{url}/v1/health", ssl=False, allow_redirects=False) as response,
        ):
            return await response.json()
    except aiohttp.ClientError, TimeoutError, ValueError:
        return None


async def _request_test(url: str, secret: str) -> None:
    try:
        async with (
            aiohttp.ClientSession(
                timeout=aiohttp.ClientTimeout(SEND_TIMEOUT), headers={"Authorization": f"Bearer {secret}"}
            ) as session,
            # The secret is good for nothing but this test.
            session.post(url + TEST_PATH, ssl=False, allow_redirects=False) as response,
        ):
            if response.status != 200:
                raise UnavailableError(f"the gateway could not send the test: {(await response.json())['error']}")
    except (aiohttp.ClientError, TimeoutError, ValueError, LookupError, TypeError) as error:
        raise UnavailableError(
            f"the gateway does not respond at {url}, so no message of this source can arrive: see its log"
        ) from error
