"""The page that subscribes a browser to Web Push, and its API. A one-time code takes the place of a token."""

import asyncio
import hmac
from functools import partial
from importlib.resources import files
from typing import TypeVar

from aiohttp import web
from pydantic import BaseModel

from unibus._errors import RequestTimeoutError
from unibus.apps.gateway.access import AccessControl, read_chunk
from unibus.apps.gateway.push.devices import DeviceStore, Subscription
from unibus.apps.gateway.push.notices import Notice
from unibus.apps.gateway.push.protocol import PushSender, public_key
from unibus.apps.gateway.routes.request import base_url
from unibus.apps.notification import DEFAULT_PRIORITY
from unibus.errors import InvalidInputError, TooLargeError

MAX_REQUEST_BYTES = 4096
REQUEST_TIMEOUT = 10.0  # seconds for the whole body, because anyone can send one
MAX_PAGE_URL_LENGTH = 300
_ASSETS = {
    "index.html": "text/html",
    "page.css": "text/css",
    "page.js": "text/javascript",
    "worker.js": "text/javascript",
    "manifest.json": "application/manifest+json",
    "icon.png": "image/png",
}
_HEADERS = {
    "Cache-Control": "no-cache",
    "Content-Security-Policy": "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}
Model = TypeVar("Model", bound=BaseModel)


class _PairingRequest(BaseModel):
    code: str
    subscription: Subscription


class PairingRoutes:
    """Serves the page, pairs a browser, and tells it whether it is still paired."""

    def __init__(self, access: AccessControl, devices: DeviceStore, sender: PushSender) -> None:
        self._access = access
        self._devices = devices
        self._sender = sender
        self._pairing: set[str] = set()

    def routes(self) -> list[web.RouteDef]:
        """Return the routes."""
        static = files("unibus.apps.gateway.push") / "static"
        return [
            *(
                web.get("/" + name.removesuffix("index.html"), partial(_serve, (static / name).read_bytes(), kind))
                for name, kind in _ASSETS.items()
            ),
            web.get("/v1/push/key", self._get_key),
            web.post("/v1/push/pair", self._pair),
            web.post("/v1/push/status", self._get_status),
        ]

    async def _get_key(self, _request: web.Request) -> web.Response:
        return web.json_response({"key": public_key(self._devices.vapid_key())})

    async def _pair(self, request: web.Request) -> web.Response:
        pairing = await _read_model(request, _PairingRequest)
        if (name := self._devices.find_code(pairing.code)) is None or name in self._pairing:
            raise self._access.reject(request, "the code is wrong, used or expired: run unibus gateway push add again")
        self._access.charge_pairing(name)
        page = str(base_url(request)).rstrip("/") + "/"
        if len(page) > MAX_PAGE_URL_LENGTH:
            raise InvalidInputError(f"the gateway's URL is longer than {MAX_PAGE_URL_LENGTH} characters")
        self._pairing.add(name)
        try:
            # This proves that the endpoint works before the code is used up.
            notice = Notice("unibus", "Notifications are on.", "paired", DEFAULT_PRIORITY)
            await self._sender.send(pairing.subscription, notice, page)
            self._devices.pair(pairing.code, pairing.subscription, page)
        finally:
            self._pairing.remove(name)
        return self._describe(pairing.subscription)

    async def _get_status(self, request: web.Request) -> web.Response:
        return self._describe(await _read_model(request, Subscription))

    def _describe(self, subscription: Subscription) -> web.Response:
        """List the devices of a subscription, whose authentication secret only its browser knows."""
        devices = [
            {"name": name, "rooms": list(device.read), "min_priority": device.min_priority}
            for name, device in self._devices.devices().items()
            if device.subscription and hmac.compare_digest(device.subscription.dump_known(), subscription.dump_known())
        ]
        return web.json_response({"devices": devices})


async def _serve(content: bytes, media_type: str, _request: web.Request) -> web.Response:
    return web.Response(body=content, content_type=media_type, headers=_HEADERS)


async def _read_model(request: web.Request, model: type[Model]) -> Model:
    body = b""
    try:
        async with asyncio.timeout(REQUEST_TIMEOUT):
            while chunk := await read_chunk(request):
                if len(body := body + chunk) > MAX_REQUEST_BYTES:
                    raise TooLargeError(f"the request exceeds {MAX_REQUEST_BYTES} bytes")
    except TimeoutError as error:
        raise RequestTimeoutError(f"the request took more than {REQUEST_TIMEOUT:g} s: try again") from error
    return model.model_validate_json(body)
