"""What the CLI and the apps need beyond the public API. It is internal, and imported lazily like `unibus`."""

# ruff: noqa: F401 - every import is a re-export
from typing import TYPE_CHECKING

from unibus._util.lazy import lazy_exports
from unibus.client._internals import context_of, directory_of, state_of, suspect_recovery_key

if TYPE_CHECKING:
    from unibus.client._bots.chains import BotChains
    from unibus.client._config.identity_file import load_identity, new_identity
    from unibus.client._config.profiles import (
        draft_profile,
        known_node_urls,
        profile_to_json,
        resolve_profile,
        tls_context_for,
    )
    from unibus.client._http.health import fetch_health
    from unibus.client._http.nodes import is_local, parse_urls
    from unibus.client.messages import START, StartPosition, frame_of, parse_position
    from unibus.client.room import idempotent_sender
    from unibus.client.setup.bootstrap import create_bus
    from unibus.crypto.identity import IdentityKeys
    from unibus.crypto.invites import DecodedToken, read_token
    from unibus.crypto.nkeys import DeviceId
    from unibus.crypto.recovery import read_recovery_code
    from unibus.model.blobs import check_blob_id, check_blob_name, normalize_blob_name, windows_file_name
    from unibus.model.directory.state import DirectoryState
    from unibus.model.headers import MESSAGE_ID
    from unibus.model.names import check_handle, check_room_id
    from unibus.model.room.rules import check_may_delete
    from unibus.model.sizes import format_size, parse_size
    from unibus.model.subjects import inbox_prefix
else:
    __all__, __getattr__ = lazy_exports(
        __name__,
        {
            "unibus.client._bots.chains": "BotChains",
            "unibus.client._http.health": "fetch_health",
            "unibus.client._http.nodes": "is_local parse_urls",
            "unibus.client.messages": "START StartPosition frame_of parse_position",
            "unibus.client.room": "idempotent_sender",
            "unibus.client.setup.bootstrap": "create_bus",
            "unibus.client._config.identity_file": "load_identity new_identity",
            "unibus.client._config.profiles": (
                "draft_profile known_node_urls profile_to_json resolve_profile tls_context_for"
            ),
            "unibus.crypto.identity": "IdentityKeys",
            "unibus.crypto.invites": "DecodedToken read_token",
            "unibus.crypto.nkeys": "DeviceId",
            "unibus.crypto.recovery": "read_recovery_code",
            "unibus.model.blobs": "check_blob_id check_blob_name normalize_blob_name windows_file_name",
            "unibus.model.directory.state": "DirectoryState",
            "unibus.model.headers": "MESSAGE_ID",
            "unibus.model.names": "check_handle check_room_id",
            "unibus.model.room.rules": "check_may_delete",
            "unibus.model.sizes": "format_size parse_size",
            "unibus.model.subjects": "inbox_prefix",
        },
    )
