"""Files in rooms: sealed and sent in parts, fetched and verified. The server never sees a key or a plaintext."""
