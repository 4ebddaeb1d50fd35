"""The HTTP gateway: publishes alerts into encrypted rooms, and delivers rooms to ntfy clients and browsers."""
