"""Print the events of the room `orders` from a local date or time on: python replay.py 2027-01-31."""

import sys
from datetime import datetime

import unibus.sync

with unibus.sync.connect(profile="warehouse") as client:
    for message in client.room("orders").messages(datetime.fromisoformat(sys.argv[1]), follow=False):
        print(message.handle, message.text)
