"""A SLIM node, or two clients of it. It runs in SLIM's environment, so it imports nothing of unibus."""

import asyncio
import secrets
import sys
import time
from datetime import timedelta
from statistics import median

import slim_bindings as slim


async def serve(port: str) -> None:
    await slim.get_global_service().run_server_async(slim.new_insecure_server_config(f"127.0.0.1:{port}"))
    await asyncio.Future()


async def measure(port: str, count: str) -> None:
    secret, clients = secrets.token_hex(32), []
    for role in ("sender", "receiver"):
        service = slim.Service(role)  # clients of one service would bypass the node
        name = slim.Name("bench", secrets.token_hex(4), role)
        connection = await service.connect_async(slim.new_insecure_client_config(f"http://127.0.0.1:{port}"))
        app = service.create_app_with_secret(name, secret)
        await app.subscribe_async(name, connection)
        clients.append((service, app, name, connection))
    (_, sender, _, connection), (_, receiver, name, _) = clients
    await sender.set_route_async(name, connection)
    mls = slim.MlsSettings(header_integrity_validation_percent=100, max_seen_control_message_ids_size=None)
    config = slim.SessionConfig(
        session_type=slim.SessionType.POINT_TO_POINT, max_retries=None, interval=None, metadata={}, mls_settings=mls
    )
    outgoing, incoming = await asyncio.gather(
        sender.create_session_and_wait_async(config, name), receiver.listen_for_session_async(None)
    )
    body, seconds = secrets.token_bytes(128), []
    for _ in range(int(count)):
        started = time.perf_counter()
        await outgoing.publish_async(body, None, None)
        assert (await incoming.get_message_async(timedelta(seconds=10))).payload == body
        seconds.append(time.perf_counter() - started)
    print("result", 1000 * median(seconds), flush=True)


if __name__ == "__main__":
    tracing = slim.new_tracing_config()
    tracing.log_level = "error"  # it logs to standard output, which nobody reads from the node
    slim.initialize_with_configs(slim.new_runtime_config(), tracing, [slim.new_service_config()])
    asyncio.run(measure(*sys.argv[1:]) if sys.argv[2:] else serve(sys.argv[1]))
