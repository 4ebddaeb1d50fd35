"""The nats-server executable, its configuration and its process. Makes no authorization decisions."""
