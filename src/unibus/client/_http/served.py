"""Checks which bus a node serves, by the record that created it, because a node could claim any id. Pure."""

from unibus.errors import ConstraintError, NotFoundError, UnibusError, VerificationError
from unibus.model.directory import reduce_directory
from unibus.model.records import read_record
from unibus.model.wire import BusView


def served_bus(view: BusView) -> str:
    """The id of the bus that `view` is of. Raises NotFoundError before there is one, Untrusted for a record of another."""
    if view.bus is None or view.genesis is None:
        raise NotFoundError("this bus has no users yet: its operator begins with unibus init")
    try:
        made = genesis_bus(view.genesis.encode("ascii"))
    except UnibusError as error:
        raise VerificationError(f"the server shows a first record that makes no bus: {error}") from error
    if made != view.bus:
        raise VerificationError("the server names a bus that its first record does not make")
    return made


def genesis_bus(record: bytes) -> str:
    """The id of the bus that a genesis record makes. Raises as the reducers for one that makes none."""
    directory = reduce_directory([read_record(record)])
    if directory.bus is None:
        raise ConstraintError("this record makes no bus")
    return directory.bus
