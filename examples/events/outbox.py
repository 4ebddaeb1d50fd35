"""Store each order's event in an outbox, and relay the outbox to the room `orders`: python outbox.py."""

import json
import sqlite3
import time
from contextlib import closing, suppress
from uuid import uuid4

import unibus.sync


def open_shop() -> sqlite3.Connection:
    db = sqlite3.connect("shop.db")
    db.execute("CREATE TABLE IF NOT EXISTS orders (number INTEGER PRIMARY KEY, amount INTEGER)")
    db.execute("CREATE TABLE IF NOT EXISTS outbox (id TEXT PRIMARY KEY, event TEXT)")
    return db


def place_order(db: sqlite3.Connection, number: int, amount: int) -> None:
    event = {"id": str(uuid4()), "order": number, "amount": amount}
    with db:  # one transaction stores both rows, or neither
        db.execute("INSERT INTO orders VALUES (?, ?)", (number, amount))
        db.execute("INSERT INTO outbox VALUES (?, ?)", (event["id"], json.dumps(event)))


def relay(db: sqlite3.Connection, room: unibus.sync.Room) -> None:
    while True:
        for event_id, event in db.execute("SELECT id, event FROM outbox ORDER BY rowid LIMIT 1000").fetchall():
            room.send(event, content_type="application/json", idempotency_key=event_id)
            with db:
                db.execute("DELETE FROM outbox WHERE id = ?", (event_id,))
        time.sleep(0.1)


if __name__ == "__main__":
    with suppress(KeyboardInterrupt), closing(open_shop()) as db, unibus.sync.connect(profile="shop") as client:
        relay(db, client.room("orders"))
