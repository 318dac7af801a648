"""A node with connected devices is killed, and all of them reconnect at once to random other nodes.

Each device has a persistent session, a retained will and unacknowledged commands. With TLS, the handshakes of this program
limit the storm, so it also runs without.
"""

import asyncio
import itertools
import os
import random
import ssl
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import TypeVar

from availability import Bystanders, await_replicas
from brokers import Cluster, Node
from client import packet, text
from peers import certificate

DEVICES = int(os.environ.get("DEVICES", "15000"))
RUNS = int(os.environ.get("RUNS", "3"))
COMMANDS = 3
PATIENCE = 300
#: Concurrent TLS handshakes. With more, this program would miss the nodes' deadlines itself.
HANDSHAKES = 200

Item = TypeVar("Item")


class Device:
    def __init__(self, name: str, tls: ssl.SSLContext | None, handshakes: asyncio.Semaphore) -> None:
        self.name, self.tls, self.handshakes = name.encode(), tls, handshakes
        self.commands: set[bytes] = set()

    async def connect(self, node: Node) -> bool:
        """Returns Session Present."""
        host, port = (node.secure_address if self.tls else node.address).rsplit(":", 1)
        async with self.handshakes:
            self.reader, self.writer = await asyncio.open_connection(host, int(port), ssl=self.tls)
        will = text(b"status/" + self.name) + text(b"offline")
        self.writer.write(packet(0x10, b"\0\4MQTT\4\x2c\0\0" + text(self.name) + will))
        connack = await self.expect(2)
        if connack[1] != 0:
            self.writer.transport.abort()
            raise ConnectionRefusedError(connack[1])
        return connack[0] == 1

    async def read(self) -> tuple[int, bytes]:
        first, byte = await self.reader.readexactly(2)
        length, shift = byte & 127, 7
        while byte > 127:
            byte = (await self.reader.readexactly(1))[0]
            length, shift = length | (byte & 127) << shift, shift + 7
        return first >> 4, await self.reader.readexactly(length)

    async def expect(self, kind: int) -> bytes:
        """Acknowledges the commands that come before a packet of this kind."""
        while True:
            came, body = await self.read()
            if came == 3:
                end = 2 + int.from_bytes(body[:2])
                self.commands.add(body[end + 2 :])
                self.writer.write(packet(0x40, body[end : end + 2]))
            if came == kind:
                return body

    async def subscribe(self) -> None:
        self.writer.write(packet(0x82, b"\0\1" + text(b"to/" + self.name) + b"\1"))
        await self.expect(9)

    async def publish(self, topic: bytes, payload: bytes, retain: bool = False) -> None:
        self.writer.write(packet(0x32 | retain, text(topic) + b"\0\1" + payload))
        await self.expect(4)


async def each(items: Iterable[Item], work: Callable[[Item], Awaitable[None]], lanes: int = 200) -> None:
    left = iter(items)

    async def lane() -> None:
        for item in left:
            await work(item)

    await asyncio.gather(*(lane() for _ in range(lanes)))


async def prepare(count: int, victim: Node, other: Node, tls: ssl.SSLContext | None) -> list[Device]:
    handshakes = asyncio.Semaphore(HANDSHAKES)
    devices = [Device(f"device-{number:07}", tls, handshakes) for number in range(count)]

    async def create(device: Device) -> None:
        await device.connect(victim)
        await device.subscribe()

    async def send_commands(number: int) -> None:
        office = Device(f"office-{number}", tls, handshakes)
        await office.connect(other)
        for device in devices[number::100]:
            for command in range(COMMANDS):
                await office.publish(b"to/" + device.name, bytes([command]) * 256)
        office.writer.write(packet(0xE0, b""))

    await each(devices, create)
    await each(range(100), send_commands)
    return devices


def main_thread_cpu(node: Node) -> float:
    assert node.process
    with open(f"/proc/{node.process.pid}/schedstat", encoding="utf-8") as line:
        return int(line.read().split()[0]) / 1e9


async def reconnect(devices: list[Device], victim: Node, others: list[Node]) -> dict[str, float]:
    choice, back, refusals = random.Random(1), [], 0

    async def come_back(device: Device) -> None:
        nonlocal refusals
        device.writer.transport.abort()
        while True:
            try:
                has_session = await device.connect(choice.choice(others))
                break
            except (OSError, asyncio.IncompleteReadError):
                refusals += 1
                await asyncio.sleep(choice.uniform(0.5, 1.5))
        back.append(time.monotonic() - killed)
        if not has_session:
            raise SystemExit(f"{device.name!r} has lost its session")
        await device.publish(b"status/" + device.name, b"online", retain=True)
        while len(device.commands) < COMMANDS:
            await device.expect(3)

    cpu, main_threads = sum(node.cpu() for node in others), [main_thread_cpu(node) for node in others]
    killed, own_cpu = time.monotonic(), time.process_time()
    victim.kill()
    try:
        await asyncio.wait_for(asyncio.gather(*map(come_back, devices)), PATIENCE)
    except TimeoutError:
        lacking = sum(len(device.commands) < COMMANDS for device in devices)
        raise SystemExit(f"after {PATIENCE} s, {len(back)} devices are back, and {lacking} lack commands") from None
    busiest = max(main_thread_cpu(node) - before for node, before in zip(others, main_threads, strict=True))
    return {
        "the first device is back, s": back[0],
        "99 % are back, s": back[len(back) * 99 // 100],
        "the last device is back, s": back[-1],
        "refused CONNECTs": refusals,
        "CPU of all nodes for each device, µs": (sum(node.cpu() for node in others) - cpu) * 1e6 / len(devices),
        "CPU of the devices and other clients, µs": (time.process_time() - own_cpu) * 1e6 / len(devices),
        "the busiest main thread, µs": busiest * 1e6 / len(devices),
    }


async def measure(count: int, cluster: Cluster, tls: ssl.SSLContext | None) -> dict[str, float]:
    *others, victim = cluster.nodes
    devices = await prepare(count, victim, others[0], tls)
    with Bystanders(others) as bystanders:
        figures = await reconnect(devices, victim, others)
    for device in devices:
        device.writer.transport.abort()
    return figures | {
        "longest wait of another client for a PUBACK, s": max(bystanders.waits),
        "claims that timed out": sum(node.metric("cluster.claims.timed_out") for node in others),
    }


def storm() -> Iterator[tuple[str, str]]:
    results: dict[str, list[float]] = defaultdict(list)
    with tempfile.TemporaryDirectory() as directory:
        chain, key = certificate(directory, "server")
        listener = {"bind": "127.0.0.1:0", "certificate": chain, "key": key}
        settings = {f"listeners.tls.default.{name}": value for name, value in listener.items()}
        transports = {"TCP": None, "TLS": ssl.create_default_context(cafile=chain)}
        for _, (transport, tls), count in itertools.product(range(RUNS), transports.items(), [DEVICES // 10, DEVICES]):
            with Cluster(5, settings | {"persistence.backend": "disk"}) as cluster:
                await_replicas(cluster.nodes)
                for what, figure in asyncio.run(measure(count, cluster, tls)).items():
                    results[f"{count:,} devices, {transport}: {what}"].append(figure)
            print(".", end="", file=sys.stderr, flush=True)
    for what, runs in results.items():
        yield what, f"{statistics.median(runs):,.1f} ({min(runs):,.1f} to {max(runs):,.1f})"
