"""Apply the events of the room `orders` one at a time and in order. A second copy is a standby."""

import sqlite3
from contextlib import closing

from pydantic import BaseModel, Field

import unibus


class OrderPlaced(BaseModel):
    """The fields that this consumer needs."""

    id: str
    order: int = Field(ge=0, lt=2**63)
    amount: int = Field(ge=0, lt=2**63)


def bill(job: unibus.Message) -> None:
    event = job.json(OrderPlaced)  # a poison event is marked as failed, and the next one runs
    with closing(sqlite3.connect("billing.db")) as db, db:
        db.execute("CREATE TABLE IF NOT EXISTS invoices (event TEXT PRIMARY KEY, order_number INTEGER, amount INTEGER)")
        row = (event.id, event.order, event.amount)
        db.execute("INSERT INTO invoices VALUES (?, ?, ?) ON CONFLICT (event) DO NOTHING", row)


if __name__ == "__main__":
    unibus.run_worker(
        "orders", "invoices", bill, profile="billing", ordered=True, since="start", allow=["shop"], lease=5
    )
