"""Deliveries: the consumers by which members read their rooms, and their end. Nobody else may make one."""
