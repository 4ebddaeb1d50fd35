"""The JetStream stream that stores all rooms' encrypted frames, and its disk space."""
