"""Saved connection settings and identity files, and the ways to enrol in a bus."""

from unibus.client._config.identity_file import load_identity, new_identity
from unibus.client._config.profiles import (
    current_profile_name,
    list_profiles,
    load_profile,
    remove_profile,
    resolve_profile,
    save_profile,
    use_profile,
)
from unibus.client.setup.enrollment import Enrollment, init_profile, join_profile, link_profile, recover_profile
from unibus.client.setup.rollback import RolledBackLog, UndoneChange, accept_rollback

__all__ = [
    "Enrollment",
    "RolledBackLog",
    "UndoneChange",
    "accept_rollback",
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
