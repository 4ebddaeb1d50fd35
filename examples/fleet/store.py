"""Save the room's reports in SQLite, 100 at a time. The position is saved in the same transaction as the rows."""

import sqlite3
from contextlib import closing, suppress

import unibus.sync

with suppress(KeyboardInterrupt), closing(sqlite3.connect("reports.db")) as db, unibus.sync.connect() as client:
    db.execute("CREATE TABLE IF NOT EXISTS reports (handle TEXT, sent_at TEXT, report BLOB)")
    db.execute("CREATE TABLE IF NOT EXISTS positions (room TEXT PRIMARY KEY, position TEXT)")
    room = client.room("fleet")
    saved = db.execute("SELECT position FROM positions WHERE room = ?", (room.id,)).fetchone()
    rows = []
    for message in room.messages(saved[0] if saved else "start"):
        rows.append((message.handle, message.sent_at.isoformat(), message.data))
        if len(rows) == 100:
            with db:
                db.executemany("INSERT INTO reports VALUES (?, ?, ?)", rows)
                db.execute("REPLACE INTO positions VALUES (?, ?)", (room.id, str(message.position)))
            rows.clear()
