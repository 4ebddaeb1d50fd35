"""Finds the devices and recovery codes that a thief may have added to this machine's user.

A record's signature does not show who added a device, because the thief may have a copy of this machine's identity
file. So the state file lists the devices that were added, revoked or confirmed on this machine. If that file is lost,
the user is asked again.
"""

from collections.abc import Collection

from unibus.crypto.nkeys import DeviceId
from unibus.model.directory.state import DeviceEntry, DirectoryState


def find_unknown_devices(directory: DirectoryState, device: DeviceId, known: Collection[str]) -> list[DeviceEntry]:
    """Return the user's devices and recovery keys that are newer than `device` and whose nkeys are not in `known`.

    Older devices are reported by the device that added `device`. A device that was revoked with the key of `device` is
    still returned. Otherwise a thief with that key could add a spare device, use the spare, and revoke it unnoticed.
    """
    own = directory.devices.get(device)
    if own is None or own.is_recovery:
        return []
    newer = (item for item in directory.devices_of(own.user) if item.added > own.added)
    return [item for item in newer if item.id.nkey not in known and item.revoked_by in {None, device}]


def describe_unknown_device(directory: DirectoryState, device: DeviceEntry) -> str:
    """Return a warning that ends with what to do."""
    signer = directory.devices[device.added_by].name
    if device.is_recovery:
        return (
            f"a recovery code was added to your user by {signer!r}, and is not confirmed on this machine: "
            "if you have it, run unibus recovery check; if not, a thief controls your user, so tell an admin"
        )
    return (
        f"the device {device.name!r} was added to your user by {signer!r}, and is not confirmed on this machine: "
        f"if you added it, run unibus device confirm {device.name}; if not, revoke both devices"
    )
