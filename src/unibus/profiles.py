"""Saved connection settings and identity files, and the ways to enrol in a bus."""

from pathlib import Path

from unibus.client._config import identity_file
from unibus.client._config.profiles import (
    ProfileSettings,
    current_profile_name,
    list_profiles,
    load_profile,
    remove_profile,
    resolve_profile,
    save_profile,
    use_profile,
)
from unibus.crypto.identity import Identity
lazy from unibus.client.setup.enrollment import Enrollment, init_profile, join_profile, link_profile, recover_profile
lazy from unibus.client.setup.node_key import confirm_node_key
lazy from unibus.client.setup.rollback import RolledBackLog, UndoneChange, UndoneDeletion, accept_rollback

__all__ = [
    "Enrollment",
    "ProfileSettings",
    "RolledBackLog",
    "UndoneChange",
    "UndoneDeletion",
    "accept_rollback",
    "confirm_node_key",
    "current_profile_name",
    "init_profile",
    "join_profile",
    "link_profile",
    "list_profiles",
    "load_identity",
    "load_profile",
    "new_identity",
    "recover_profile",
    "remove_profile",
    "resolve_profile",
    "save_profile",
    "use_profile",
]


def load_identity(path: Path | str) -> Identity:
    """Load an identity from a file.

    Args:
        path: The identity file, or a pipe from a secret manager.

    Returns:
        The identity.

    Raises:
        KeyStoreError: The file is missing, invalid, or has an unsafe owner or mode.
        UpgradeRequiredError: A newer unibus wrote the file.
    """
    return identity_file.load_identity(path)


def new_identity(path: Path | str) -> Identity:
    """Generate an identity and save it.

    Args:
        path: The file to create, with mode 0600. Missing directories are created.

    Returns:
        The identity.

    Raises:
        KeyStoreError: The file exists or cannot be written.
    """
    return identity_file.new_identity(path)
