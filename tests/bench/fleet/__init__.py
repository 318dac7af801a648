"""The parts of tests/bench/identities: each takes the sizes and yields rows of (figure, value, aim). Here is what they share: a
cluster with a table of identities, devices in it, and a quiet load that shows what others feel."""

import contextlib
import json
import os
import subprocess
import threading
from collections.abc import Iterator
from typing import Any, NamedTuple, Self

from brokers import Cluster, Node, bench, bench_command, until
from parts.members import behind
from relay import Relays

SETTINGS = {"auth.identities": "true", "auth.unrestricted_users": "true"}
Rows = Iterator[tuple[str, str, str]]
#: Who sends and receives the quiet load.
QUIET = "quiet"
#: Seconds of one measurement of it.
WINDOW = 5


class Sizes(NamedTuple):
    """How many of each: the flags of the command."""

    identities: int = 1_000_000
    connections: int = 100_000
    rotated: int = 10_000
    returning: int = 100_000
    passwords: int = 500
    refused: int = 10_000


class Login(NamedTuple):
    name: str
    secret: str
    #: Where it is not the name.
    client_id: str = ""


class Fleet(Cluster):
    """Three nodes with one table."""

    def __init__(self, relays: Relays | None = None) -> None:
        self.relays = relays
        super().__init__(3, SETTINGS)
        self.scratch: str = self.nodes[0].directory
        self.quiet = self.added(QUIET)
        self.quiet_file = self.file("quiet", self.quiet.secret)

    def launch(self, settings: dict[str, str] | None = None) -> Node:
        if self.relays is None:
            return super().launch(settings)
        self.nodes.append(behind(self.relays, len(self.nodes), settings))
        return self.nodes[-1]

    def file(self, name: str, text: str) -> str:
        """For its owner alone, as the tools want it."""
        path = f"{self.scratch}/{name}"
        with open(path, "w", encoding="utf-8") as file:
            os.fchmod(file.fileno(), 0o600)
            file.write(text)
        return path

    def added(self, name: str) -> Login:
        return Login(name, self.order(self.nodes[0], "users", "add", name)["secret"])

    def order(self, node: Node, *words: str) -> Any:
        """Its answer. A node that is cut off is named by exit code 3, which is no failure."""
        done = subprocess.run(command(node, *words), check=False, capture_output=True, text=True, stdin=subprocess.DEVNULL)
        if done.returncode not in (0, 3):
            raise SystemExit(f"brokerctl {' '.join(words)}: {done.stderr[-500:]}")
        return json.loads(done.stdout) if done.stdout else None

    def import_users(self, prefix: str, count: int, group: str = "fleet", password: str = "imported") -> None:
        """Each with one password, of which all have the same hash."""
        self.order(self.nodes[0], "groups", "set", group)
        self.order(self.nodes[0], "users", "import", self.users_file(prefix, count, password), "--group", group)

    def users_file(self, prefix: str, count: int, password: str = "imported") -> str:
        path = f"{self.scratch}/one"
        one = [*command(self.nodes[0]), "passwd", "--stdin", path, "one"]
        subprocess.run(one, input=password, text=True, check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        with open(path, encoding="utf-8") as file:
            of_one = file.read().strip().partition(":")[2]
        os.remove(path)
        return self.file(f"{prefix}.users", "".join(f"{name(prefix, at)}:{of_one}\n" for at in range(count)))

    def secrets(self, group: str = "fleet") -> list[Login]:
        """A new one for each of the group."""
        path = f"{self.scratch}/{group}.{len(os.listdir(self.scratch))}.secrets"
        self.order(self.nodes[0], "users", "rotate", "--group", group, "--rate", "5000", "--secrets", path)
        with open(path, encoding="utf-8") as lines:
            return [Login(line["name"], line["secret"]) for line in map(json.loads, lines)]

    def felt(self, seconds: int = WINDOW) -> float:
        """The p99 in ms of 20 pairs across two nodes, 1,000 messages a second in all."""
        words = ["p2p", "--pairs", 20, "--rate", 1000, "--qos", 1, "--duration", f"{seconds}s", "--warm-up", "0s"]
        words += ["--username", QUIET, "--password-file", self.quiet_file]
        here, there = self.addresses()[:2]
        took = bench(*words, pids=self.pids(), pub_target=[here, there], sub_target=[there, here])
        return float(took["latency_p99_us"]) / 1000

    @contextlib.contextmanager
    def bystanders(self, count: int) -> Iterator[None]:
        """Connections with a subscription each that nothing comes for, as many at each node."""
        started = []
        try:
            for node in self.nodes if count else []:
                words = ["sub", "--name", node.name, "--connections", count // 3, "--filters", 1, "--listen", "60m"]
                words += ["--username", QUIET, "--password-file", self.quiet_file]
                held = bench_command(*words, pids=[node.process.pid], target=[node.address])
                started.append(subprocess.Popen(held, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL))
            for node in self.nodes if count else []:
                until(lambda node=node: connections(node) >= count // 3, "they are there", 100, 0.2)
            yield
        finally:
            for one in started:
                one.kill()
                one.wait()

    def cpu(self) -> float:
        return sum(float(node.cpu()) for node in self.nodes)


class Felt:
    """What the quiet load feels beside something, in one window after the other."""

    def __init__(self, fleet: Fleet) -> None:
        self.fleet, self.is_over = fleet, threading.Event()
        self.alone = fleet.felt()
        self.beside: list[float] = []
        self.thread = threading.Thread(target=self.run)

    def run(self) -> None:
        while not self.is_over.is_set():
            self.beside.append(self.fleet.felt())

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_over.set()
        self.thread.join()

    def ratio(self) -> str:
        """The middle window, and the worst, beside the quiet one."""
        ordered = sorted(self.beside)
        middle, worst = ordered[len(ordered) // 2], ordered[-1]
        return f"{middle / self.alone:.1f} / {worst / self.alone:.1f} ({self.alone:.1f} ms alone)"


def command(node: Node, *words: str) -> list[str]:
    from brokers import PROGRAMS  # what --programs says

    return [f"{PROGRAMS}/brokerctl", "--endpoint", f"unix:{node.directory}/admin.sock", "--timeout", "5m", "-o", "json", *words]


def connections(node: Node) -> int:
    """Those of a node."""
    stats = node.ctl("broker", "stats", "--node", node.name)
    return int(stats["connections.count"]) if stats else 0


def name(prefix: str, at: int) -> str:
    return f"{prefix}{at:07}"
