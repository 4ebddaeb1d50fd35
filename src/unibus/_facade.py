"""What the CLI and the web interface need beyond the public API. It is internal, and lazy like `unibus`."""

# ruff: noqa: F401 - every import is a re-export
from typing import TYPE_CHECKING

from unibus._util.lazy import lazy_exports

if TYPE_CHECKING:
    from unibus._util.addresses import is_local
    from unibus.client._attention.alerts import stored_at
    from unibus.client._attention.asker import may_be_refused
    from unibus.client._attention.loading import fetch_messages, look_back
    from unibus.client._attention.questions import is_late
    from unibus.client._config.identity_file import load_identity, new_identity
    from unibus.client._config.profiles import (
        draft_profile,
        known_node_urls,
        profile_to_json,
        resolve_profile,
        tls_context_for,
    )
    from unibus.client._http.health import fetch_health
    from unibus.client._http.nodes import parse_urls
    from unibus.client._queues.overview import DEFAULT_LATE, QueueOverview, QueueSummary
    from unibus.client._queues.rows import MAX_QUEUES
    from unibus.client._reading.lag import Lag, measure_lag, save_interval
    from unibus.client._sending.batching import MAX_MESSAGE_BYTES
    from unibus.client._state.cursors import list_cursors
    from unibus.client.client import (
        connect_early,
        is_link_slow,
        recovery_sealing_key,
        reuse_logs,
        shareable_url,
        watch_logs,
    )
    from unibus.client.messages import END_OF_FRAME, SUBMITTED_HEADER, StartPosition, closing_of, submitted_to
    from unibus.client.room import (
        check_deletable,
        follow_messages,
        ignore_requests,
        is_deleted,
        joined_at,
        open_queue_overview,
        sync_before_cursor,
        verify_room_key,
    )
    from unibus.client.setup.bootstrap import create_bus
    from unibus.client.setup.join import redeem_token
    from unibus.client.setup.provisioning import ensure_member, ensure_retention, ensure_room, ensure_user
    from unibus.client.spool.spool import SpoolTotals, observe_spool_room, pipe_to_spool, spool_totals
    from unibus.client.worker_process import work_until_signal
    from unibus.crypto.identity import IdentityKeys
    from unibus.crypto.invites import DecodedToken, read_token
    from unibus.crypto.recovery import read_recovery_code
    from unibus.model.blobs import check_blob_id, check_blob_name, normalize_blob_name, windows_file_name
    from unibus.model.headers import MESSAGE_ID
    from unibus.model.names import check_handle, check_room_id
    from unibus.model.questions import normalize_reply, reveal_parts
    from unibus.model.sizes import format_size, parse_size
    from unibus.model.subjects import inbox_prefix
else:
    __all__, __getattr__ = lazy_exports(
        __name__,
        {
            "unibus._util.addresses": "is_local",
            "unibus.client._attention.alerts": "stored_at",
            "unibus.client._attention.asker": "may_be_refused",
            "unibus.client._attention.loading": "fetch_messages look_back",
            "unibus.client._attention.questions": "is_late",
            "unibus.client._http.health": "fetch_health",
            "unibus.client._http.nodes": "parse_urls",
            "unibus.client._queues.overview": "DEFAULT_LATE QueueOverview QueueSummary",
            "unibus.client._queues.rows": "MAX_QUEUES",
            "unibus.client._reading.lag": "Lag measure_lag save_interval",
            "unibus.client._sending.batching": "MAX_MESSAGE_BYTES",
            "unibus.client._state.cursors": "list_cursors",
            "unibus.client.client": (
                "connect_early is_link_slow recovery_sealing_key reuse_logs shareable_url watch_logs"
            ),
            "unibus.client.messages": "END_OF_FRAME SUBMITTED_HEADER StartPosition closing_of submitted_to",
            "unibus.client.room": (
                "check_deletable follow_messages ignore_requests is_deleted joined_at open_queue_overview "
                "sync_before_cursor verify_room_key"
            ),
            "unibus.client.setup.bootstrap": "create_bus",
            "unibus.client.setup.join": "redeem_token",
            "unibus.client.setup.provisioning": "ensure_member ensure_retention ensure_room ensure_user",
            "unibus.client.spool.spool": "SpoolTotals observe_spool_room pipe_to_spool spool_totals",
            "unibus.client._config.identity_file": "load_identity new_identity",
            "unibus.client._config.profiles": (
                "draft_profile known_node_urls profile_to_json resolve_profile tls_context_for"
            ),
            "unibus.client.worker_process": "work_until_signal",
            "unibus.crypto.identity": "IdentityKeys",
            "unibus.crypto.invites": "DecodedToken read_token",
            "unibus.crypto.recovery": "read_recovery_code",
            "unibus.model.blobs": "check_blob_id check_blob_name normalize_blob_name windows_file_name",
            "unibus.model.headers": "MESSAGE_ID",
            "unibus.model.names": "check_handle check_room_id",
            "unibus.model.questions": "normalize_reply reveal_parts",
            "unibus.model.sizes": "format_size parse_size",
            "unibus.model.subjects": "inbox_prefix",
        },
    )
