"""Derives the bus id from the genesis record, because a node could claim any id."""

from yarl import URL

from unibus.errors import ConstraintError, NotFoundError, UnibusError, UnreachableError, VerificationError
from unibus.model.api.schemas import BusView
from unibus.model.directory import reduce_directory
from unibus.model.records import read_record


def verify_bus_id(view: BusView) -> str:
    """Return the verified id of the bus that `view` describes.

    Raises:
        NotFoundError: The bus is not initialized.
        VerificationError: The genesis record is invalid or belongs to another bus.
    """
    if view.bus is None or view.genesis is None:
        raise NotFoundError("this bus has no users yet; its operator must run `unibus init`")
    try:
        bus_id = bus_id_from_genesis(view.genesis.encode("ascii"))
    except UnibusError as error:
        raise VerificationError(
            f"the server returned an invalid first record of its bus: {error}; check the URL, and tell the operator"
        ) from error
    if bus_id != view.bus:
        raise VerificationError(
            "the server's bus id does not match the bus's first record, so it may be impersonating the bus; "
            "check the URL, and tell the operator"
        )
    return bus_id


def uninitialized_node_error(node: URL) -> UnreachableError:
    """Return the error for a node that has no bus, although one is known to exist. It is transient during a restore."""
    return UnreachableError(f"{node} has no bus yet; wait if it is being restored, otherwise check the URL")


def bus_id_from_genesis(record: bytes) -> str:
    """Validate a genesis record and return the id of the bus that it creates."""
    directory = reduce_directory([read_record(record)])
    if directory.bus is None:
        raise ConstraintError("it is not a bus.create record")
    return directory.bus
