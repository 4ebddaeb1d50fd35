"""Apply the events of the room `orders` in batches, and save the position with their rows."""

import sqlite3
from contextlib import closing, suppress

from pydantic import BaseModel, Field

import unibus.sync
from unibus.errors import InvalidInputError


class OrderPlaced(BaseModel):
    """The fields that this consumer needs."""

    id: str
    order: int = Field(ge=0, lt=2**63)


def apply(db: sqlite3.Connection, message: unibus.Message) -> None:
    try:
        event = message.json(OrderPlaced)
    except InvalidInputError as error:  # a poison event must not stop the others
        db.execute("INSERT INTO rejected VALUES (?, ?, ?)", (str(message.position), message.data, error.message))
    else:
        db.execute("INSERT INTO picks VALUES (?, ?) ON CONFLICT (event) DO NOTHING", (event.id, event.order))


with (
    suppress(KeyboardInterrupt),
    closing(sqlite3.connect("warehouse.db")) as db,
    unibus.sync.connect(profile="warehouse") as client,
):
    db.execute("CREATE TABLE IF NOT EXISTS picks (event TEXT PRIMARY KEY, order_number INTEGER)")
    db.execute("CREATE TABLE IF NOT EXISTS rejected (position TEXT, payload BLOB, error TEXT)")
    db.execute("CREATE TABLE IF NOT EXISTS positions (room TEXT PRIMARY KEY, position TEXT)")
    room = client.room("orders")
    saved = db.execute("SELECT position FROM positions WHERE room = ?", (room.id,)).fetchone()
    for batch in room.batches(saved[0] if saved else "start"):
        with db:
            for message in batch:
                if message.handle == "shop":
                    apply(db, message)
            db.execute("REPLACE INTO positions VALUES (?, ?)", (room.id, str(batch[-1].position)))
