"""Reports in the shapes that real devices send. Each function takes a number that changes the readings."""

import json
import time


def _local_time() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S")


def tasmota(step: int) -> str:
    """A plug's `tele/…/SENSOR`. Tasmota writes a fixed number of digits, including trailing zeros."""
    energy = (
        f'"TotalStartTime":"2024-03-09T17:02:11","Total":{412.5 + step:.3f},"Yesterday":{1.2 + step / 10:.3f},'
        f'"Today":{0.4 + step / 10:.3f},"Period":{step % 3},"Power":{61 + step},"ApparentPower":{70 + step},'
        f'"ReactivePower":{34 + step},"Factor":0.87,"Voltage":{229 + step % 4},"Current":{0.3 + step / 100:.3f}'
    )
    return f'{{"Time":"{_local_time()}","ENERGY":{{{energy}}}}}'


def telegraf(step: int) -> str:
    """One metric of the input `cpu`, in the output format `json`."""
    fields = dict.fromkeys(("usage_guest", "usage_guest_nice", "usage_irq", "usage_nice", "usage_steal"), 0.0)
    fields |= {"usage_idle": 92 - step / 7, "usage_iowait": step / 93, "usage_softirq": step / 61}
    fields |= {"usage_system": 2 + step / 13, "usage_user": 5 + step / 11}
    metric = {
        "fields": fields,
        "name": "cpu",
        "tags": {"cpu": "cpu-total", "host": "nas"},
        "timestamp": int(time.time()),
    }
    return json.dumps(metric, sort_keys=True)


def shelly(step: int) -> str:
    """A relay's answer to `Shelly.GetStatus`, which has more values than the Latest view reads."""
    now = int(time.time())
    switch = {"id": 0, "source": "init", "output": True, "apower": 8.5 + step, "voltage": 237.5 - step}
    energy = {"total": 6532.25 + step, "by_minute": [45.199, 47.141, 88.397], "minute_ts": now}
    temperature = {"tC": 41.5 + step, "tF": round(106.7 + 1.8 * step, 1)}
    system = {"mac": "A8032ABE54DC", "restart_required": False, "time": time.strftime("%H:%M"), "unixtime": now}
    memory = {"ram_size": 246_680, "ram_free": 148_000 - step, "fs_size": 458_752, "fs_free": 135_168}
    status = {
        "ble": {},
        "cloud": {"connected": False},
        "input:0": {"id": 0, "state": False},
        "mqtt": {"connected": True},
        "switch:0": switch | {"current": (68 + step) / 1000, "aenergy": energy, "temperature": temperature},
        "sys": system | {"uptime": 86_000 + step, **memory, "cfg_rev": 12, "available_updates": {}},
        "wifi": {"sta_ip": "192.168.1.31", "status": "got ip", "ssid": "workshop", "rssi": -58 - step},
    }
    return json.dumps(status)


def zigbee2mqtt(step: int) -> str:
    """A climate sensor's state."""
    state = {
        "battery": 100 - step,
        "humidity": 48.25 + step,
        "last_seen": f"{_local_time()}+01:00",
        "linkquality": 120 - step,
        "power_outage_count": 3,
        "pressure": 1003.5 + step,
        "temperature": 21.5 + step / 4,
        "update": {"installed_version": 28, "latest_version": 28, "state": "idle"},
        "voltage": 3005 - step,
    }
    return json.dumps(state)
