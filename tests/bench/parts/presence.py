"""Events about clients: how soon they follow the death of a node, and what they cost."""

import json
import subprocess
import time
from collections.abc import Iterator

from brokers import Brokerd, Cluster, bench_command, until
from client import connected
from parts import at_least


def presence(scale: float) -> Iterator[tuple[str, str, str]]:
    count = at_least(10_000, scale, 100)
    yield f"{count:,} clients of a killed node are `disconnected`", f"{after_a_kill(count):.1f} s", "10 s"
    without, with_events = (churn(is_on, at_least(5, scale)) for is_on in ("false", "true"))
    yield "CPU of a connection that comes and goes: without events; with them; ratio", \
        f"{without:.0f}; {with_events:.0f} us; {with_events / without:.2f}", "at most 2"


def after_a_kill(count: int) -> float:
    with Cluster(3, {"mqtt.presence": "true"}) as cluster:
        victim, other = cluster.nodes[:2]
        words = bench_command("devices", "--devices", count, "--duration", "1h", pids=[], target=[victim.address])
        with subprocess.Popen(words, stdout=subprocess.DEVNULL, stdin=subprocess.DEVNULL) as devices:
            try:
                until(lambda: other.ctl("broker", "stats")["subscriptions.count"] >= count, "all are there", pause=0.2)
                watcher = connected(other.address, "watcher")
                watcher.subscribe("$presence/+")
                begun = time.monotonic()
                victim.kill()
            finally:
                devices.kill()
        ended: set[str] = set()

        def have_ended() -> bool:
            watcher.poll(0.1)
            ended.update(topic for topic, event in watcher.messages if json.loads(event)["event"] == "disconnected")
            watcher.messages.clear()
            return len(ended) == count

        return float(until(have_ended, "all clients are reported", patience=60) - begun)


def churn(is_on: str, seconds: int) -> float:
    node = Brokerd({"mqtt.presence": is_on})
    try:
        return float(node.bench("churn", "--window", 50, "--duration", f"{seconds}s")["cpu_us_per_connection"])
    finally:
        node.stop()
