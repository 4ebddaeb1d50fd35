"""Send requests to bob, who runs thermometer.py, and handle failures."""

import unibus.sync
from unibus.errors import NoRespondersError, ReplyTimeoutError, RequestDeclinedError

with unibus.sync.connect() as client:
    room = client.room("ops")
    for sensor in ("temperature", "humidity"):
        try:
            print(sensor, room.request("bob", sensor, timeout=30).decode())
        except NoRespondersError:
            print("the thermometer is off")
        except RequestDeclinedError as error:
            print(error.message)
        except ReplyTimeoutError:
            print("no reply in time")
