"""Public helpers that validate, parse and format names, ids, sizes and URLs without a connection."""

from unibus.client._http.nodes import is_local, parse_urls
from unibus.crypto.recovery import read_recovery_code
from unibus.model.blobs import check_blob_id, check_blob_name, normalize_blob_name, windows_file_name
from unibus.model.headers import MESSAGE_ID
from unibus.model.names import check_room_id
from unibus.model.sizes import format_size, parse_size
from unibus.model.subjects import inbox_prefix

__all__ = [
    "MESSAGE_ID",
    "check_blob_id",
    "check_blob_name",
    "check_room_id",
    "format_size",
    "inbox_prefix",
    "is_local",
    "normalize_blob_name",
    "parse_size",
    "parse_urls",
    "read_recovery_code",
    "windows_file_name",
]
