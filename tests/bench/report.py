"""Writes the results of tests/bench/figures into the pages, between `<!-- figures NAME -->` and `<!-- end -->`."""

import math
import re
from pathlib import Path

import chart

PAGES = ["README.md", "docs/performance.md", "docs/sizing.md"]
CHART = "docs/images/cpu-by-load.svg"
CPU, RATE = "cpu_us_per_delivery", "delivered_per_s"
FLEET = 1_000_000
#: Set-ups of tests/bench/production.
BASELINE, REPLICATED = "one node, memory", "three nodes, replicas"

#: Label, workload of tests/bench/compare, figure, and the divisor for the unit of the label.
COMPARISON = [
    ("CPU per message at 10,000 per second, QoS 1, µs", "p2p-1-10000", CPU, 1),
    ("latency at this rate, median, ms", "p2p-1-10000", "latency_p50_us", 1000),
    ("latency at this rate, p99, ms", "p2p-1-10000", "latency_p99_us", 1000),
    ("messages per second at full load, QoS 0", "closed-0", RATE, 1),
    ("messages per second at full load, QoS 1", "closed-1", RATE, 1),
    ("CPU per subscriber of a message to 1,000 subscribers, QoS 1, µs", "fanout-1", CPU, 1),
    ("CPU per TLS handshake, P-256, µs", "tls", "cpu_us_per_connection", 1),
    ("CPU per TLS handshake, RSA 2048, µs", "tls-rsa", "cpu_us_per_connection", 1),
    ("memory per idle connection, bytes", "idle", "bytes_per_connection", 1),
    ("memory per idle TLS connection, bytes", "idle-tls", "bytes_per_connection", 1),
]


def short(value):
    """Two significant digits, because further ones differ from run to run."""
    if value == 0:
        return "0"
    digits = 1 - math.floor(math.log10(abs(value)))
    return f"{round(value, digits):,.{max(digits, 0)}f}"


def table(head, rows):
    rule = ["---"] + ["---:"] * (len(head) - 1)
    return "\n".join("| " + " | ".join(row) + " |" for row in [head, rule, *rows])


def run(results):
    about = results["run"]
    return (
        f"All figures come from one run of `{about['command']}`.\n"
        f"It took {about['minutes']:.0f} minutes "
        f"(commit {about['commit']}, {about['date']}).\n"
        f"The machine had {about['cores']} cores: {about['processor']}."
    )


def headline(results):
    full = results["compare"]["closed-1"]
    own, other = full["brokerd"][RATE], full["mosquitto"][RATE]
    durable = results["production"][REPLICATED]["full"][RATE]
    return (
        f"At full load, one node delivers [{short(own)} QoS 1 messages per second](docs/performance.md), and\n"
        f"  mosquitto delivers {short(other)} ({results['run']['cores']} cores, 64 bytes, clean sessions, loopback).\n"
        f"  Three nodes on the same cores deliver {short(durable)} durable, replicated messages per second "
        "to devices that answer after 50 ms."
    )


def comparison(results):
    rows = []
    for label, workload, figure, unit in COMPARISON:
        other, own = (results["compare"][workload][name][figure] / unit for name in ("mosquitto", "brokerd"))
        rows.append([label, short(other), short(own), short(own / other)])
    return table(["", results["run"]["mosquitto"], "brokerd", "ratio"], rows)


def production(setups: dict[str, dict[str, dict[str, float]]]) -> str:
    def with_ratio(setup: dict[str, dict[str, float]], load: str, figure: str) -> str:
        value = setup[load][figure]
        remark = ", with losses" if setup[load]["lost"] else ""
        return f"{short(value)} ({short(value / setups[BASELINE][load][figure])}){remark}"

    def steady(setup: dict[str, dict[str, float]]) -> list[str]:
        if setup["steady"][RATE] < 0.95 * 5_000:
            return ["too slow for this rate", "-"]
        return [with_ratio(setup, "steady", CPU), short(setup["steady"]["ack_p99_us"] / 1000)]

    head = ["set-up", "CPU per message at 5,000 per second, µs", "its PUBACK p99, ms", "messages per second at full load"]
    return table(head, [[name, *steady(setup), with_ratio(setup, "full", RATE)] for name, setup in setups.items()])


def costs(results):
    memory = [[name, short(value)] for name, value in results["memory"].items()]
    return production(results["production"]) + "\n\n" + table(["memory", "bytes"], memory)


def example(of):
    return table(["CPU of all nodes, cores", "memory per node, MB", "PUBACK p50 / p99, ms", "lost messages"], [[
        short(of["cpu_cores"]), short(of["resident"] / 1e6),
        f"{short(of['ack_p50_us'] / 1000)} / {short(of['ack_p99_us'] / 1000)}", f"{of['lost']:,.0f}",
    ]])


def estimate(results):
    compared = results["compare"]
    connection = compared["idle-tls"]["brokerd"]["bytes_per_connection"]
    session = results["memory"]["offline client with one subscription"]
    message = results["production"][REPLICATED]["steady"][CPU]
    handshake = compared["tls"]["brokerd"]["cpu_us_per_connection"]
    return table(["all nodes together", "estimate"], [
        ["memory for connections and sessions", f"{short(FLEET * (connection + session) / 1e9)} GB"],
        [f"CPU for {short(FLEET / 60)} messages per second", f"{short(FLEET / 60 * message / 1e6)} cores"],
        ["CPU time for a reconnect of all devices", f"{short(FLEET * handshake / 1e6)} s"],
    ])


def write(results):
    blocks = {
        "run": run(results), "headline": headline(results), "comparison": comparison(results), "costs": costs(results),
        "house": example(results["house"]), "plant": example(results["plant"]),
        "estimate": estimate(results),
    }
    for page in map(Path, PAGES):
        # A table needs empty lines around it. The headline is part of a line.
        gap = "" if page.name == "README.md" else "\n\n"
        parts = re.split(r"(?s)<!-- figures (\w+) -->.*?(?=<!-- end -->)", page.read_text(encoding="utf-8"))
        parts[1::2] = [f"<!-- figures {name} -->{gap}{blocks[name]}{gap}" for name in parts[1::2]]
        page.write_text("".join(parts), encoding="utf-8")
    series = {name: [(one[RATE], one[CPU]) for one in line] for name, line in results["load"].items()}
    titles = "QoS 1 messages per second (the last point of each line is full load)", "CPU per message, µs"
    Path(CHART).write_text(chart.lines(series, *titles), encoding="utf-8")
