"""From a delivered frame to messages that are whole, new, in order and believed."""
