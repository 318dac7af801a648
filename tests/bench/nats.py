"""nats-server as an MQTT broker. It keeps sessions and QoS 1 messages in JetStream, on every node of its cluster."""

import contextlib
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from brokers import PROGRAMS, until
from peers import Identity


def name(program: str) -> str:
    version = subprocess.check_output([program, "--version"], text=True).split()[-1]
    return f"nats-server {version.removeprefix('v').rpartition('.')[0]}"


def free_addresses(count: int) -> list[str]:
    with contextlib.ExitStack() as held:
        sockets = [held.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{one.getsockname()[1]}" for one in sockets]


def configuration(number: int, directory: str, mqtt: str, routes: list[str], tls: Identity | None) -> str:
    secure = f'tls {{ cert_file: "{tls.certificate}", key_file: "{tls.key}" }}' if tls else ""
    text = f"""server_name: n{number}
listen: "127.0.0.1:-1"
jetstream {{ store_dir: "{directory}/{number}" }}
mqtt {{
  listen: "{mqtt}"
  {secure}
}}
"""
    if len(routes) > 1:
        urls = ", ".join(f'"nats://{route}"' for route in routes)
        text += f'cluster {{ name: bench, listen: "{routes[number]}", routes: [{urls}] }}\n'
    return text


def accepts(address: str, pid: int, tls: Identity | None) -> bool:
    """The first CONNECT creates the streams, and fails until JetStream has a leader."""
    command = [f"{PROGRAMS}/brokerctl", "--timeout", "5s", "bench", "idle", "--connections", "1", "--target", address]
    command += ["--pid", str(pid)]
    command += ["--tls-ca", tls.certificate] if tls else []
    return subprocess.run(command, capture_output=True, stdin=subprocess.DEVNULL).returncode == 0


@contextlib.contextmanager
def running(program: str, count: int, tls: Identity | None) -> Iterator[tuple[list[str], list[int]]]:
    """The MQTT addresses and the process ids of new nodes."""
    free = free_addresses(2 * count)
    addresses, routes, pids = free[:count], free[count:], []
    with tempfile.TemporaryDirectory(prefix="nats-bench-") as directory, contextlib.ExitStack() as started:
        for number, address in enumerate(addresses):
            file = Path(directory, f"{number}.conf")
            file.write_text(configuration(number, directory, address, routes, tls), encoding="utf-8")
            process = started.enter_context(subprocess.Popen([program, "--config", file, "--log", f"{file}.log"]))
            started.callback(process.kill)
            pids.append(process.pid)
        for address in addresses:
            until(lambda address=address: accepts(address, pids[0], tls), f"nats-server accepts clients at {address}", 60, 0.2)
        yield addresses, pids
