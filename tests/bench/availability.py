"""How long the clients of other nodes wait when one of five nodes with replicas fails, returns or restarts."""

import os
import statistics
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Self

from brokers import Cluster, Node, bench, until
from client import Client, connected

SESSIONS = int(os.environ.get("SESSIONS", "300000"))
RUNS = int(os.environ.get("RUNS", "3"))
PATIENCE = 300
BASELINE = "killed, with 1,000 sessions"

#: An event, its wait in seconds, and the goal as a multiple of the baseline.
Result = tuple[str, float, float]


class Bystanders:
    """On each node, a persistent client publishes to one on the next node. A further one connects again and again."""

    def __init__(self, nodes: list[Node]) -> None:
        self.waits: list[float] = []
        self.errors: list[BaseException] = []
        self.refused = 0
        self.done = threading.Event()
        clients = [connected(node.address, f"bystander-{node.name}", is_persistent=True) for node in nodes]
        for number, client in enumerate(clients):
            client.subscribe(f"bystander/{(number + 1) % len(clients)}", 1)
        self.threads = [threading.Thread(target=self.publish, args=pair, daemon=True) for pair in enumerate(clients)]
        self.threads.append(threading.Thread(target=self.visit, args=[nodes[0]], daemon=True))

    def publish(self, number: int, client: Client) -> None:
        try:
            while not self.done.wait(0.05):
                begun = time.monotonic()
                client.publish(f"bystander/{number}", b"x", 1)
                self.waits.append(time.monotonic() - begun)
            client.close()
        except (OSError, SystemExit) as error:
            self.errors.append(error)

    def visit(self, node: Node) -> None:
        while not self.done.wait(0.2):
            self.refused += resumes(node, "visitor") is None

    def __enter__(self) -> Self:
        for thread in self.threads:
            thread.start()
        time.sleep(1)
        return self

    def __exit__(self, *_: object) -> None:
        self.done.set()
        for thread in self.threads:
            thread.join()
        if self.errors:
            raise SystemExit(f"a client of another node was disconnected: {self.errors[0]}")


def resumes(node: Node, client_id: str) -> bool | None:
    """Session Present, or None if the client is refused."""
    client = Client(node.address, client_id, is_persistent=True)
    try:
        return bool(client.connect())
    except (OSError, SystemExit):
        return None
    finally:
        client.socket.close()


def await_replicas(nodes: list[Node]) -> None:
    until(lambda: all(node.has_copy() for node in nodes), "all nodes have replicas", PATIENCE, pause=0.5)
    time.sleep(2)


def fill(cluster: Cluster, sessions: int, megabytes: int = 0) -> tuple[Node, list[Node]]:
    *others, node = cluster.nodes
    await_replicas(cluster.nodes)
    bench("offline", "prepare", "--sessions", sessions, pids=[], target=[node.address])
    if megabytes:
        load = ["--sessions", sessions, "--messages", megabytes * 250, "--size", 4000]
        bench("offline", "fill", *load, pids=[], target=[node.address])
    resumes(node, "sleeper")
    await_replicas(cluster.nodes)
    return node, others


def kill(node: Node, others: list[Node]) -> tuple[float, float]:
    """The longest wait for a PUBACK, and the time until a session of the node resumes."""
    with Bystanders(others) as bystanders:
        begun = time.monotonic()
        node.kill()
        until(lambda: resumes(others[1], "sleeper"), "the session resumes", PATIENCE, pause=0.1)
        resumed = time.monotonic() - begun
        await_replicas(others)
    return max(bystanders.waits), resumed


def baseline(cluster: Cluster) -> Iterator[Result]:
    yield BASELINE, kill(*fill(cluster, 1000))[0], 1


def queues(cluster: Cluster) -> Iterator[Result]:
    yield "killed, with 1 GB in queues", kill(*fill(cluster, 2000, 1000))[0], 1.5


def sessions(cluster: Cluster) -> Iterator[Result]:
    node, others = fill(cluster, SESSIONS)
    waited, resumed = kill(node, others)
    yield f"killed, with {SESSIONS:,} offline sessions", waited, 1.5
    yield "its sessions can resume after", resumed, 3
    with Bystanders(others) as bystanders:
        node.start()
        await_replicas(cluster.nodes)
    yield "it returns with its outdated store", max(bystanders.waits), 0.25
    importer = max(others, key=lambda other: other.metric("session.adopted"))
    yield from restart(importer, [other for other in cluster.nodes if other is not importer])


def restart(node: Node, others: list[Node]) -> Iterator[Result]:
    with Bystanders(others) as bystanders:
        begun = time.monotonic()
        assert node.process
        node.process.terminate()
        node.process.wait()
        stopped = time.monotonic() - begun
        node.start()
        await_replicas([node, *others])
    left = others[0].ctl("broker", "stats")["sessions.count"]
    if bystanders.refused or left < SESSIONS:
        raise SystemExit(f"a planned restart refused {bystanders.refused} clients, and left {left} sessions")
    yield f"planned restart, with {SESSIONS:,} sessions", max(bystanders.waits), 0.25
    yield "its stop takes", stopped, 0


def measure(*scenes: Callable[[Cluster], Iterator[Result]]) -> Iterator[tuple[str, str]]:
    results: dict[tuple[str, float], list[float]] = defaultdict(list)
    for scene in (baseline, *scenes) * RUNS:
        with Cluster(5, {"persistence.backend": "disk"}) as cluster:
            for event, seconds, goal in scene(cluster):
                print(f"{event}: {seconds:.2f} s", file=sys.stderr, flush=True)
                results[event, goal].append(seconds)
    base = statistics.median(results[BASELINE, 1])
    for (event, goal), runs in results.items():
        median = statistics.median(runs)
        verdict = f", {median / base:.2f} B, goal {goal} B" if goal else ""
        yield event, f"{median:.2f} s ({min(runs):.2f} to {max(runs):.2f}){verdict}"


def fleet() -> Iterator[tuple[str, str]]:
    return measure(sessions, queues)
