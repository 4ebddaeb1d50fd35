"""Workload sizes. The defaults are the full benchmark."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Plan:
    rounds: int = 5
    publish_seconds: float = 1.0
    windows: tuple[int, ...] = (256, 1000, 4000)  # limits on unacknowledged messages to try for nats-py
    latency_messages: int = 400
    senders: int = 64
    history_messages: int = 1000000  # sent in bulk
    history_frames: int = 10000  # of one message each, in other rooms
    read_messages: int = 100000
    receivers: tuple[int, ...] = (10, 100)
    deliveries: int = 20000
    external_servers: bool = True  # compare with Mosquitto, Synapse, ntfy, RQ, Celery and SLIM
    blob_bytes: int = 256 * 2**20
    kills: int = 7  # failover rounds
    users: int = 1000  # connected during a revocation
    revocations: int = 30  # of each kind
    members: int = 500
    linking_rooms: int = 200
    bot_rooms: int = 300
    bot_window: float = 20.0  # seconds
    rooms: int = 100000
    idle_seconds: float = 2.0
    requests: int = 5000
    appends: int = 2000
    ui_messages: int = 1_000_000
    clients: int = 5000  # that log in and reconnect
    restarts: int = 3  # reconnection rounds
    jobs: int = 2000  # empty ones, per round
    slow_jobs: int = 80
    finished_jobs: int = 100_000
    idle_window: float = 120.0  # seconds; nats-server compacts its Raft logs every two minutes
    idle_rounds: int = 1
    ages: tuple[int, ...] = (1, 10)  # multiples of the history that row 18 describes
    household_window: float = 60.0  # seconds
    week_rooms: int = 50
    week_messages: int = 20_000  # in all of them
    alerts: int = 200
    year_days: int = 365
    slow_disk_senders: int = 100
    slow_disk_seconds: float = 5.0  # per round
    machines: int = 300  # of the fleet that send; the store always has the frames of 300
    store_megabytes: int = 720
    small_store_megabytes: int = 180
    subject_cache_seconds: int = 130  # nats-server keeps a block's subject index for two minutes
    spooled_lines: int = 100_000
    cluster_store_megabytes: int = 1000
    large_store_megabytes: int = 2000
    large_store_idle_seconds: float = 180.0
    backup_store_megabytes: int = 1000
    large_fleets: tuple[tuple[int, int], ...] = ((1000, 5), (3000, 60))  # machines, and seconds between their reports
    growth_window: float = 180.0  # seconds


QUICK = Plan(
    rounds=2,
    publish_seconds=0.2,
    windows=(1000,),
    latency_messages=50,
    senders=16,
    history_messages=10000,
    history_frames=1000,
    read_messages=10000,
    receivers=(10,),
    deliveries=2000,
    external_servers=False,
    blob_bytes=16 * 2**20,
    kills=1,
    users=50,
    revocations=3,
    members=50,
    bot_window=6.0,
    rooms=500,
    idle_seconds=0.1,
    requests=500,
    appends=100,
    ui_messages=5000,
    clients=100,
    restarts=1,
    jobs=400,
    slow_jobs=16,
    finished_jobs=5000,
    idle_window=15.0,
    ages=(1,),
    household_window=10.0,
    week_rooms=10,
    week_messages=2000,
    alerts=10,
    year_days=7,
    slow_disk_senders=16,
    slow_disk_seconds=1.0,
    machines=2,
    store_megabytes=120,
    small_store_megabytes=90,
    subject_cache_seconds=0,
    spooled_lines=10_000,
    cluster_store_megabytes=120,
    large_store_megabytes=120,
    large_store_idle_seconds=0.0,
    backup_store_megabytes=120,
    large_fleets=((10, 5),),
    growth_window=10.0,
)
