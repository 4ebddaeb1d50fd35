"""The HTTP gateway: publishes webhooks into encrypted rooms and streams rooms as server-sent events."""
