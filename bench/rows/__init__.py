"""The benchmark rows. Each module in this package has an async generator `cases(testbed, plan)`."""

ROWS = {
    1: ["publish"],
    2: ["latency"],
    3: ["senders"],
    4: ["history"],
    5: ["empty_room"],
    6: ["send_command"],
    7: ["gateway"],
    8: ["websocket"],
    9: ["ui"],
    10: ["receive", "fanout"],
    11: ["blobs"],
    12: ["failover"],
    13: ["revocation", "linking"],
    14: ["startup"],
    15: ["control", "connections"],
    16: ["queue"],
    17: ["idle"],
    18: ["aged_bus"],
    19: ["submit"],
    20: ["signal"],
    21: ["idle_bot"],
    22: ["household"],
    23: ["busy_week"],
    24: ["alert"],
    25: ["server"],
    26: ["year"],
    27: ["slow_syncs"],
    28: ["retention"],
}
# --quick runs these only if --rows names them.
SLOW_ROWS = {4, 5, 6, 9, 12, 16, 17, 18, 19, 21, 22, 23, 24, 25, 26, 27, 28}
