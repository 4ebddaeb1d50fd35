"""Application services: authorize a change, write it to the store, and publish it. Independent of HTTP and NATS."""
