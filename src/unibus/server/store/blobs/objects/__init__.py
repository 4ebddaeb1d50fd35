"""The blob engine of a cluster, on JetStream's object store."""
