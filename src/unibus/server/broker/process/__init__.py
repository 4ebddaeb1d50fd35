"""The nats-server that a bus runs on: its program, configuration and process. Never decides who may do what."""
