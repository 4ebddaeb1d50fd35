"""Confirms the key with which a node encrypts the line, by a digest that the node's operator supplies."""

import re
import time

from yarl import URL

from unibus.client._config.identity_file import load_identity
from unibus.client._config.profiles import Profile, resolve_profile, tls_context_for
from unibus.client._http.api import DEFAULT_TIMEOUT, ControlApi
from unibus.client._http.line import PinnedLine
from unibus.client._http.nodes import format_url
from unibus.client._logs.changes import LogWriter
from unibus.client._logs.keyring import Keyring
from unibus.client._opening import Settings, verify_bus
from unibus.errors import CertificateRejectedError, ConstraintError, ForbiddenError, InvalidInputError
from unibus.model.directory.node_ca import ca_note

_DIGEST = re.compile("[0-9a-f]{64}")


async def confirm_node_key(
    digest: str, profile: Profile | str | None = None, *, timeout: float = DEFAULT_TIMEOUT
) -> bool:
    """Confirm the node's own key in the bus's directory, so that other machines accept the node. Needs the admin role.

    Args:
        digest: The key's digest, from the node's log. Never take it from a response, which the network can forge.
        profile: A profile or its name. Defaults to the environment and the current profile.
        timeout: Seconds per request, including retries.

    Returns:
        False if the key was already confirmed.

    Raises:
        InvalidInputError: The digest is malformed, or the node has no key of its own.
        CertificateRejectedError: The node at the profile's address has another key.
        ForbiddenError: This identity is not an admin.
    """
    if not _DIGEST.fullmatch(digest):
        raise InvalidInputError("the digest must have 64 hexadecimal digits in lower case: copy it from the node's log")
    profile = resolve_profile(profile)
    identity = load_identity(profile.identity)
    settings = Settings(profile.url, identity, profile.bus, profile.state_path, profile.ca, profile.client_cert)
    api = ControlApi(profile.url, identity.signing, time.time, timeout, tls_context_for(profile))
    api.line = PinnedLine(digest, _describe_mismatch)
    replica = (await verify_bus(api, settings)).replica
    try:
        if api.advertised_ca is None:
            raise ConstraintError(f"{format_url(api.url)} has no key of its own, so there is nothing to confirm")
        if api.advertised_ca != digest:
            raise CertificateRejectedError(_describe_mismatch(api.url))
        if replica.directory.node_ca == digest:
            return False
        if not replica.directory.is_admin(replica.user):
            raise ForbiddenError("only an admin can confirm the node's key")
        writer = LogWriter(api, identity, replica, Keyring(api, identity, replica))
        await writer.append_directory(lambda: ca_note(digest))
    finally:
        await api.close()
    return True


def _describe_mismatch(node: URL) -> str:
    return (
        f"nothing was confirmed, because {format_url(node)} has another key: check the address, and take the digest "
        "from the running node; if you did, someone may be impersonating the node"
    )
