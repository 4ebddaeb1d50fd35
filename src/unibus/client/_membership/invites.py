"""Creates invites and waits for them to be redeemed, for new users and for new devices."""

import asyncio
import logging
import secrets
import time
from pathlib import Path

from unibus.client._context import ClientContext
from unibus.client._http.nodes import format_url, parse_urls, shareable_nodes
from unibus.client._http.tls import read_certificates
from unibus.crypto.invites import MAX_INVITE_CAS, DecodedToken, InviteToken
from unibus.crypto.nkeys import SigningKey
from unibus.model.directory import InviteEntry
from unibus.model.directory.rules import get_usable_invite

POLL_INTERVAL = 0.5  # seconds

log = logging.getLogger("unibus.client")


async def new_token(context: ClientContext, url: str | None, ca_file: Path | str | None) -> DecodedToken:
    """Generate a token for the given or the known nodes, with the certificates in `ca_file` if the bus uses TLS."""
    api = context.api
    nodes = shareable_nodes(api.nodes.configured, api.public_url) if url is None else parse_urls(url)
    if (api.url.scheme, nodes[0].scheme) == ("https", "http"):
        log.warning(
            "the invite points to %s, but you reach the bus over TLS: check for a missing https://",
            format_url(nodes[0]),
        )
    ca = read_certificates(ca_file) if ca_file else ()
    if (
        ca and nodes[0].scheme == "http" and not (await api.get_bus()).nats_tls
    ):  # an external nats-server has its own TLS
        ca = ()
    if len(ca) > MAX_INVITE_CAS:
        log.warning("the invite includes no CA: %s has more than %d certificates", ca_file, MAX_INVITE_CAS)
        ca = ()
    key = SigningKey.from_seed(secrets.token_bytes(32))
    fallback = api.nodes.fallback if url is None and nodes == api.nodes.configured else ()
    return DecodedToken(context.bus_id, key, ",".join(map(format_url, nodes)), ca, fallback)


async def wait_until_used(context: ClientContext, token: InviteToken) -> InviteEntry:
    """Return an invite from the verified directory once it is redeemed. Raises as `get_usable_invite`."""
    while True:
        now = int(time.time())
        directory = await context.replica.sync_directory()
        entry = directory.invites.get(token.id)
        if entry is not None and entry.used_by is not None:
            return entry
        get_usable_invite(directory, token.id, now)
        await asyncio.sleep(POLL_INTERVAL)
