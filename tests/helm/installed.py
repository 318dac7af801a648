"""Installs, changes, scales and reinstalls the chart, and checks that no acknowledged message is lost."""

import base64
import json
import os
import shutil
import subprocess
import time
from pathlib import Path

import control_plane
import yaml
from control_plane import get, run, until
from kubelet import Kubelet
from rendered import ALL, CHART, certificate

FOLDER = Path(os.environ.get("CARGO_TARGET_DIR", "target"), "helm-test").resolve()
DEVICES = 12
started = time.monotonic()


def step(what):
    print(f"{time.monotonic() - started:4.0f} s  {what}", flush=True)


class Release:
    def __init__(self, kubelet):
        self.pods, self.values, self.published = kubelet.pods, {}, []

    def upgrade(self, **values):
        self.values |= values
        run("helm", "upgrade", "--install", "brokerd", CHART, "--values", "-", given=json.dumps(self.values))

    def brokerctl(self, *words):
        assert (pod := self.pods.get("brokerd-0"))
        return pod.brokerctl(*words)

    def wait_for_cluster(self, count):
        """Returns its nodes once the rollout is over, and no node knows any other."""

        def look():
            stateful = get("statefulset", "brokerd")
            status = stateful["status"]
            assert status.get("observedGeneration") == stateful["metadata"]["generation"] and len(self.pods) == count, status
            assert status.get("updatedReplicas") == status["availableReplicas"] == count, status
            for pod in list(self.pods.values()):
                nodes = pod.brokerctl("cluster", "status")["nodes"]
                assert [node["state"] for node in nodes] == ["up"] * count, nodes
                assert count == 1 or all(node["replica"] for node in nodes), nodes
            assert not (alarms := self.brokerctl("alarms", "list")), alarms
            return nodes

        return until(f"{count} nodes are a cluster", look, 400)

    def client(self, program, number, *words):
        pods = sorted(self.pods.values(), key=lambda pod: pod.name)
        login = ["-u", "ann", "-P", self.values["users"]["ann"]["password"]]
        return [program, "-h", pods[number % len(pods)].address, *login, "-q", "1", *words]

    def device(self, number, *words):
        session = ["-i", f"device-{number}", "-c", "-t", "sensors/news"]
        return run(*self.client("mosquitto_sub", number, *session, "-W", "20", *words))

    def publish(self, text):
        run(*self.client("mosquitto_pub", len(self.published), "-t", "sensors/news", "-m", text))
        self.published.append(text)

    def check_queues(self):
        for number in range(DEVICES):
            found = self.device(number, "-C", len(self.published)).splitlines()
            assert found == self.published, f"device {number} got {found}"


def check_all_objects():
    """The API server and Pod Security accept them. Objects of operators have no schema here."""
    objects = yaml.safe_load_all(run("helm", "template", "all", CHART, "--values", ALL))
    own = [it for it in objects if it["kind"] not in ["Certificate", "ServiceMonitor", "PrometheusRule"]]
    for given in [yaml.safe_dump_all(own), (CHART.parent / "kubernetes.yaml").read_text()]:
        run("kubectl", "create", "--dry-run=server", "--warnings-as-errors", "--filename", "-", given=given)


def check_live_changes(release):
    processes = {pod.process for pod in release.pods.values()}
    given = yaml.safe_load(ALL.read_text())
    release.upgrade(users=given["users"], acl=given["acl"])
    for number in range(DEVICES):
        until("ann can subscribe", lambda number=number: release.device(number, "-E") == "")
    words = release.client("mosquitto_sub", 1, "-i", "stays", "-t", "sensors/hot", "-C", "1", "-W", "120")
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as subscriber:
        before = until("it is connected", lambda: release.brokerctl("clients", "show", "stays"))
        release.upgrade(rules=given["rules"], config={"mqtt": {"max_inflight": 7}})
        values = ["conf", "get", "mqtt.max_inflight"]
        until("all nodes have the value", lambda: [row["value"] for row in release.brokerctl(*values)] == ["7"] * 3)
        assert release.brokerctl("clients", "show", "stays") == before, "the client has reconnected"
        run(*release.client("mosquitto_pub", 0, "-t", "sensors/attic/air", "-m", '{"celsius": 35}'))
        assert subscriber.stdout.read() == "35\n"
    assert {pod.process for pod in release.pods.values()} == processes, "a pod has restarted"


def check_tls(release):
    certificate(FOLDER)
    run("kubectl", "create", "secret", "tls", "own", "--cert", FOLDER / "tls.crt", "--key", FOLDER / "tls.key")
    earlier = {pod.process for pod in release.pods.values()}
    release.upgrade(config={"node": {"workers": 1}}, tls={"existingSecret": "own"}, listeners={"tls": {"enabled": True}})
    release.wait_for_cluster(3)
    assert [process.returncode for process in earlier] == [0] * 3
    assert all(pod.starts == 1 for pod in release.pods.values())
    run(*release.client("mosquitto_pub", 0, "-p", "8883", "--cafile", FOLDER / "tls.crt", "--insecure", "-t", "sensors/a", "-n"))


def check_backup(release):
    """Only `kubectl exec` is replaced, because it needs a real kubelet."""
    release.upgrade(backup={"enabled": True, "schedule": "0 0 31 2 *"})
    account = "--as=system:serviceaccount:mqtt:brokerd-backup"
    run("kubectl", "auth", "can-i", "create", "pods/brokerd-0", "--subresource=exec", account)
    (FOLDER / "backups").mkdir()
    enter = f'exec chroot --userspec=65532:65532 {FOLDER}/"${{2#pod/}}" /usr/bin/brokerctl'
    enter += " --endpoint unix:/run/brokerd/admin.sock"
    script = f'#!/bin/bash\nif [ "$1" = exec ]; then {enter} "${{@:7}}"; fi\nexec {shutil.which("kubectl")} {account} "$@"\n'
    (FOLDER / "kubectl").write_text(script)
    (FOLDER / "kubectl").chmod(0o755)
    job = get("cronjob", "brokerd-backup")["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"][0]
    words = [FOLDER / "backups" if word == "/backup" else word for word in job["command"] + job["args"]]
    assert "brokerd-2" in run("env", f"PATH={FOLDER}:{os.environ['PATH']}", *words)
    assert [file.suffix for file in (FOLDER / "backups").iterdir()] == [".brokerd"]


def main():
    os.umask(0o022)
    shutil.rmtree(FOLDER, ignore_errors=True)
    FOLDER.mkdir(parents=True)
    step(f"the control plane starts; the logs are in {FOLDER}")
    control_plane.start(FOLDER)
    kubelet = Kubelet(FOLDER)
    kubelet.start()
    check_all_objects()

    step("no values give three nodes in three zones")
    release = Release(kubelet)
    release.upgrade()
    assert sorted(node["zone"] for node in release.wait_for_cluster(3)) == ["zone-a", "zone-b", "zone-c"]
    secret = get("secret", "brokerd-cluster")["data"]
    assert len(base64.b64decode(secret["cluster"])) == 48
    assert get("poddisruptionbudget", "brokerd")["status"]["disruptionsAllowed"] == 1

    step("users, rules and limits change without a restart")
    check_live_changes(release)
    release.publish("before the restart")
    step("other changes replace the pods one by one")
    check_tls(release)
    step("the job writes a backup")
    check_backup(release)
    for count in [5, 3, 1, 3]:
        step(f"the cluster is scaled to {count}")
        release.publish(f"before {count} nodes")
        release.upgrade(replicaCount=count)
        release.wait_for_cluster(count)

    step("a new installation finds the secret and the volumes")
    release.publish("before the end")
    run("helm", "uninstall", "brokerd", "--cascade", "foreground")
    until("the pods are gone", lambda: not kubelet.pods and not get("statefulsets")["items"])
    release.upgrade()
    release.wait_for_cluster(3)
    assert get("secret", "brokerd-cluster")["data"] == secret
    release.check_queues()
    step(f"all {DEVICES} devices got all {len(release.published)} messages")


if __name__ == "__main__":
    main()
