"""A user's devices, and the steps of linking and revoking one."""

from contextlib import suppress

lazy import segno

from unibus import Client, Device
from unibus._util.addresses import is_local
from unibus.admin import InviteToken, Revocation
from unibus.apps.ui.views import View
from unibus.client._http.nodes import parse_urls
from unibus.crypto.invites import read_token


class DeviceView(View):
    """A device or a recovery code. `added_by` and `revoked_by` name devices, as `handle/name` if another user's."""

    id: str
    name: str
    current: bool
    recovery: bool
    unconfirmed: bool
    added_at: float
    added_by: str
    revoked_at: float | None
    revoked_by: str | None


class DeviceTokenView(View):
    """A token for a new machine.

    Attributes:
        qr_code: A data URL, or None if the token is too long for one.
        local_url: The token's address, if it works only on this machine.
    """

    token: str
    qr_code: str | None
    local_url: str | None


class DeviceRevocationView(View):
    """What to review. `suspect_code_at` is the date of a recovery code that one of the revoked devices created."""

    revocation: Revocation
    suspect_code_at: float | None


def device_view(client: Client, device: Device) -> DeviceView:
    """Describe a device of any user."""
    return DeviceView(
        id=device.id,
        name=device.name,
        current=device == client.devices.current,
        recovery=device.is_recovery,
        unconfirmed=device in client.devices.unconfirmed,
        added_at=device.added_at.timestamp(),
        added_by=device.added_by,
        revoked_at=device.revoked_at.timestamp() if device.revoked_at else None,
        revoked_by=device.revoked_by,
    )


def device_token_view(token: InviteToken) -> DeviceTokenView:
    """Describe a token from `Devices.invite`."""
    qr_code = None
    with suppress(segno.DataOverflowError):
        qr_code = draw_qr_code(token.text)
    return DeviceTokenView(token=token.text, qr_code=qr_code, local_url=if_local(read_token(token.text).url))


def draw_qr_code(text: str) -> str:
    """Return a QR code as a data URL."""
    return segno.make_qr(text).svg_data_uri(light="white", omitsize=True)


def if_local(url: str) -> str | None:
    """Return the bus's address if it works only on this machine."""
    return url if all(map(is_local, parse_urls(url))) else None
