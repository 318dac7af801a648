"""Checks config/kubernetes.yaml and config/compose.yaml as a strict reviewer does: the Pod Security Standard "restricted", rolling
updates that lose nothing, and logs that do not fill a disk. Needs PyYAML (tests/requirements.txt)."""

import re
import sys
import tomllib
from pathlib import Path
from typing import Any

import yaml

CONFIG = Path(__file__).parents[2] / "config"
STOP = 5  # seconds that a node may take to stop once it is drained


def seconds(text: str) -> int:
    """A time such as 30s or 2m."""
    match = re.fullmatch(r"(\d+)(s|m)", text)
    assert match, f"`{text}` is no time in seconds or minutes"
    return int(match[1]) * (60 if match[2] == "m" else 1)


def restricted(pod: dict[str, Any]) -> None:
    """What the standard demands of a pod and of each of its containers."""
    context = pod["securityContext"]
    assert context["runAsNonRoot"] is True and context["runAsUser"] != 0
    assert context["seccompProfile"]["type"] in ("RuntimeDefault", "Localhost")
    assert not {"hostNetwork", "hostPID", "hostIPC"} & pod.keys()
    for container in pod["containers"] + pod.get("initContainers", []):
        own = container["securityContext"]
        assert own["allowPrivilegeEscalation"] is False and not own.get("privileged")
        assert own["capabilities"] == {"drop": ["ALL"]}
        assert not any("hostPort" in port for port in container.get("ports", []))
    allowed = {"configMap", "csi", "downwardAPI", "emptyDir", "ephemeral", "persistentVolumeClaim", "projected", "secret"}
    for volume in pod.get("volumes", []):
        assert volume.keys() - {"name"} <= allowed, volume


def kubernetes() -> None:
    """The set of pods, what clients reach, and what evictions respect."""
    objects = {(it["kind"], it["metadata"]["name"]): it for it in yaml.safe_load_all((CONFIG / "kubernetes.yaml").read_text())}
    stateful = objects["StatefulSet", "brokerd"]["spec"]
    pod, labels = stateful["template"]["spec"], stateful["template"]["metadata"]["labels"]
    container = pod["containers"][0]
    restricted(pod)
    assert pod["topologySpreadConstraints"]
    assert container["resources"]["requests"].keys() >= {"cpu", "memory"} and container["resources"]["limits"]["memory"]
    settings = tomllib.loads(objects["ConfigMap", "brokerd"]["data"]["brokerd.toml"])
    assert seconds(settings["node"]["drain_on_stop"]) + STOP < pod["terminationGracePeriodSeconds"]
    budget = objects["PodDisruptionBudget", "brokerd"]["spec"]
    assert budget["maxUnavailable"] == 1 and budget["selector"]["matchLabels"].items() <= labels.items()
    clients = objects["Service", "brokerd-mqtt"]["spec"]
    assert clients["selector"].items() <= labels.items() and not clients.get("publishNotReadyAddresses")
    ports = {port["name"] for port in container["ports"]}
    assert {port["targetPort"] for port in clients["ports"]} <= ports
    mounts = {mount["name"] for mount in container["volumeMounts"]}
    volumes = {it["name"] for it in pod["volumes"]} | {it["metadata"]["name"] for it in stateful["volumeClaimTemplates"]}
    assert mounts == volumes


def compose() -> None:
    """Each service rotates its log, and a node has the time to drain."""
    services = yaml.safe_load((CONFIG / "compose.yaml").read_text())["services"]
    assert len(services) == 4
    for name, service in services.items():
        assert service["logging"]["options"].keys() == {"max-size", "max-file"}, name
        drain = service.get("environment", {}).get("BROKERD_NODE__DRAIN_ON_STOP")
        assert name == "haproxy" or seconds(drain) + STOP < seconds(service["stop_grace_period"]), name


if __name__ == "__main__":
    kubernetes()
    compose()
    sys.stdout.write("the manifests are as they should be\n")
