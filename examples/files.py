"""Upload, list, download and delete a file with the blocking client."""

from io import BytesIO
from pathlib import Path
from tempfile import TemporaryDirectory

import unibus.sync

with unibus.sync.connect() as client, TemporaryDirectory() as directory:
    room = client.room("ops")
    report = room.put_blob(BytesIO(b"all is well"), "report.txt")  # a path works too
    for blob in room.blobs():
        print(blob.name, blob.size, blob.handle)
    copy = Path(directory, "report.txt")
    room.get_blob(report, copy)
    print(copy.read_text())
    room.delete_blob(report)
