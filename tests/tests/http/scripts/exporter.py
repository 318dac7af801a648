"""As an exporter for Prometheus reads a cluster: each figure by its name, and of the type that a strict language wants."""
import sys

import requests

base, key, secret = sys.argv[1:]
session = requests.Session()
session.auth = (key, secret)


def get(path, **query):
    answer = session.get(f"{base}/api/v5{path}", params=query, timeout=10)
    answer.raise_for_status()
    return answer.json()


def whole(of, *names):
    """Counters go into integers: 1.0 would not."""
    for name in names:
        assert type(of[name]) is int, f"{name} is {of.get(name)!r} in {of}"


nodes = get("/nodes")
assert any(node["node_status"] == "running" for node in nodes), nodes
for node in nodes:
    whole(node, "uptime", "connections", "max_fds")
    assert node["edition"] == "Opensource" and node["version"] and node["node"], node
    assert all(isinstance(node[load], float) for load in ("load1", "load5", "load15")), node
    assert node["memory_used"][-1] in "KMG" and node["memory_total"][-1] in "KMG", node

whole(get("/monitor_current"), "sent_msg_rate", "received_msg_rate", "live_connections", "subscriptions")
stats = get("/stats", aggregate="true")
whole(stats, "connections.count", "live_connections.count", "subscriptions.count", "retained.count")
whole(get("/metrics")[0], "messages.received", "messages.sent", "messages.dropped", "client.connected")

for source in get("/authentication"):
    asked = get(f"/authentication/{source['id']}/status")
    assert source["enable"] is True and source["backend"] and asked["status"] == "connected", asked
    for node in asked["node_metrics"]:
        whole(node["metrics"], "total", "success", "failed")
        assert node["node"] and node["metrics"]["success"] >= 1, node
for source in get("/authorization/sources")["sources"]:
    asked = get(f"/authorization/sources/{source['type']}/status")
    assert source["enable"] is True and asked["status"] == "connected", asked
    for node in asked["node_metrics"]:
        whole(node["metrics"], "total", "allow", "deny")
        assert node["metrics"]["allow"] >= 1, node

# There are no rules, and an exporter goes on.
assert get("/rules", limit=10000)["data"] == []
for path in ("/bridges", "/connectors", "/actions"):
    assert get(path) == [], path
text = requests.get(f"{base}/api/v5/prometheus/stats", timeout=10).text
assert "\nemqx_live_connections_count " in text, text[:200]
print("done")
