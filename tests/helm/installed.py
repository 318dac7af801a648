"""Follows docs/kubernetes.md in real Kubernetes, and checks that no acknowledged message is lost."""

import base64
import contextlib
import hmac
import json
import os
import re
import shutil
import subprocess
import time
from pathlib import Path

import control_plane
import machines
import yaml
from control_plane import daemon, get, run, until
from manual import ROOT, Manual
from rendered import ALL, CHART, certificate

FOLDER = Path(os.environ.get("CARGO_TARGET_DIR", "target"), "helm-test").resolve()
DEVICES = 12
started = time.monotonic()


def step(what):
    print(f"{time.monotonic() - started:4.0f} s  {what}", flush=True)


def pods():
    return get("pods", "--selector", "app=brokerd")["items"]


def containers():
    return {pod["status"]["containerStatuses"][0]["containerID"] for pod in pods()}


def brokerctl(*words, pod="brokerd-0"):
    return json.loads(run("kubectl", "exec", pod, "--", "brokerctl", "--output", "json", *words))


def wait_for_cluster(count):
    """Returns its nodes once the rollout is over, and no node knows any other."""

    def look():
        stateful = get("statefulset", "brokerd")
        status = stateful["status"]
        assert status.get("observedGeneration") == stateful["metadata"]["generation"] and status["replicas"] == count, status
        assert status.get("updatedReplicas") == status["availableReplicas"] == count, status
        for number in range(count):
            nodes = brokerctl("cluster", "status", pod=f"brokerd-{number}")["nodes"]
            assert [node["state"] for node in nodes] == ["up"] * count, nodes
            assert count == 1 or all(node["replica"] for node in nodes), nodes
        assert not (alarms := brokerctl("alarms", "list")), alarms
        return nodes

    nodes = until(f"{count} nodes are a cluster", look, 400)
    assert not any(pod["status"]["containerStatuses"][0]["restartCount"] for pod in pods()), "a node has crashed"
    return nodes


def remove_all():
    run("helm", "uninstall", "brokerd", "--cascade", "foreground")
    until("the pods are gone", lambda: not get("pods,statefulsets")["items"])


def set_secret(name, key, text):
    run("kubectl", "patch", "secret", name, "--patch", json.dumps({"stringData": {key: text}}))


class Release:
    def __init__(self, values):
        self.values, self.published = yaml.safe_load(values), []

    def upgrade(self, *words, **values):
        self.values |= values
        Path("values.yaml").write_text(json.dumps(self.values))
        run("helm", "upgrade", "--install", "brokerd", CHART, "--values", "values.yaml", *words)

    def client(self, program, *words, password=None):
        """The service chooses the node."""
        login = ["-u", "ann", "-P", password or self.values["users"]["ann"]["password"]]
        return [program, "-h", get("service", "brokerd-mqtt")["spec"]["clusterIP"], *login, "-q", "1", *words]

    def device(self, number, *words):
        return run(*self.client("mosquitto_sub", "-i", f"device-{number}", "-c", "-t", "sensors/news", "-W", "20", *words))

    def publish(self, text):
        run(*self.client("mosquitto_pub", "-t", "sensors/news", "-m", text))
        self.published.append(text)

    def check_queues(self, wanted):
        for number in range(DEVICES):
            found = self.device(number, "-C", len(wanted)).splitlines()
            assert found == wanted, f"device {number} got {found}"


def check_all_objects():
    """The API server and Pod Security accept them. Objects of operators have no schema here."""
    objects = yaml.safe_load_all(run("helm", "template", "all", CHART, "--values", ALL))
    own = [it for it in objects if it["kind"] not in ["Certificate", "ServiceMonitor", "PrometheusRule"]]
    run("kubectl", "create", "--dry-run=server", "--warnings-as-errors", "--filename", "-", given=yaml.safe_dump_all(own))


def check_installation(manual):
    Path("values.yaml").write_text(manual.values("Install"))
    assert "no alarms" in manual.run("Install")
    assert sorted(node["zone"] for node in wait_for_cluster(3)) == ["zone-m0", "zone-m1", "zone-m2"]
    link = re.search(r"http://\S+", manual.run("Dashboard", 1))[0]
    forward = daemon(FOLDER / "port-forward", *manual.take("Dashboard"))
    assert "<title>" in until("the dashboard answers", lambda: run("curl", "--silent", "--fail", link))
    forward.terminate()


def accepting(user, password):
    """The number of nodes."""
    words = ["-u", user, "-P", password, "-t", "any", "-n"]
    tries = [subprocess.run(["mosquitto_pub", "-h", it["status"]["podIP"], *words], capture_output=True) for it in pods()]
    return sum(done.returncode == 0 for done in tries)


def check_live_changes(release):
    before, given = containers(), yaml.safe_load(ALL.read_text())
    words = release.client("mosquitto_sub", "-i", "stays", "-t", "sensors/hot", "-C", "1", "-W", "240")
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as subscriber:
        client = until("it is connected", lambda: brokerctl("clients", "show", "stays"))
        release.upgrade(rules=given["rules"], config={"mqtt": {"max_inflight": 7}})
        values = ["conf", "get", "mqtt.max_inflight"]
        until("all nodes have the value", lambda: [row["value"] for row in brokerctl(*values)] == ["7"] * 3)
        assert brokerctl("clients", "show", "stays") == client, "the client has reconnected"
        run(*release.client("mosquitto_pub", "-t", "sensors/attic/air", "-m", '{"celsius": 35}'))
        assert subscriber.stdout.read() == "35\n"
    old, new = release.values["users"]["ann"]["password"], "another long password"
    release.upgrade(users={"ann": {"password": new}})
    until("all nodes have the new password", lambda: accepting("ann", new) == 3)
    assert accepting("ann", old) == 0
    assert containers() == before, "a pod has restarted"


def check_restart(release):
    certificate(FOLDER)
    run("kubectl", "create", "secret", "tls", "own", "--cert", FOLDER / "tls.crt", "--key", FOLDER / "tls.key")
    run("kubectl", "create", "secret", "generic", "tokens", f"--from-literal=key={'1' * 32}")
    jwt = {"secret_file": "/etc/brokerd-secrets/tokens/key", "issuer": "test", "audience": "test"}
    config, before = {"node": {"workers": 1}, "auth": {"jwt": jwt}}, containers()
    ends = '--output=jsonpath={.metadata.name}={.status.containerStatuses[0].state.terminated.exitCode}{"\\n"}'
    watch = daemon(FOLDER / "ends", "kubectl", "get", "pods", "--watch", ends)
    release.upgrade(config=config, extraSecrets=["tokens"], tls={"existingSecret": "own"}, listeners={"tls": {"enabled": True}})
    wait_for_cluster(3)
    watch.terminate()
    codes = set(re.findall(r"\S+=\d+", (FOLDER / "ends.log").read_text()))
    assert codes == {f"brokerd-{number}=0" for number in range(3)}, codes
    assert not containers() & before
    run(*release.client("mosquitto_pub", "-p", "8883", "--cafile", FOLDER / "tls.crt", "--insecure", "-t", "sensors/a", "-n"))


def token(key):
    def encoded(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    claims = {"sub": "pump", "iss": "test", "aud": "test", "exp": int(time.time()) + 3600}
    signed = b".".join(encoded(json.dumps(part).encode()) for part in [{"alg": "HS256"}, claims])
    return (signed + b"." + encoded(hmac.digest(key.encode(), signed, "sha256"))).decode()


def check_rotation(release):
    before = containers()
    assert accepting("pump", token("1" * 32)) == 3
    set_secret("tokens", "key", "2" * 32)
    until("all nodes have the new key", lambda: accepting("pump", token("2" * 32)) == 3)
    assert accepting("pump", token("1" * 32)) == 0

    def ids():
        return {node["secrets"] for node in brokerctl("cluster", "status")["nodes"]}

    old = base64.b64decode(get("secret", "brokerd-cluster")["data"]["cluster"]).decode()
    assert len(old) == 48
    new = run("brokerctl", "cluster", "keygen").strip()
    for lines in [[old, new], [new, old], [new]]:
        earlier = ids()
        set_secret("brokerd-cluster", "cluster", "\n".join(lines))
        until("all nodes have the secrets", lambda earlier=earlier: len(now := ids()) == 1 and now != earlier)
    release.publish("after the rotation")
    assert containers() == before, "a pod has restarted"


def check_maintenance(manual, release):
    """A local volume keeps the pod of the first machine waiting, so the second machine must wait too."""
    manual.run("Maintain a machine", 1)
    release.publish("during the maintenance")
    second = subprocess.run("kubectl drain m1 --delete-emptydir-data --timeout 3s".split(), capture_output=True, text=True)
    assert second.returncode and "disruption budget" in second.stderr, second.stderr
    manual.run("Maintain a machine")
    run("kubectl", "uncordon", "m1")
    wait_for_cluster(3)


def check_manifest(hosts):
    """Its head has the commands. The machines find the image by its short name."""
    for machine in hosts:
        machine.ctr("images", "import", *Path("target/package").glob("*-image.tar"))
    run("kubectl", "delete", "namespace", "mqtt")
    for command in re.findall(r"^#   (kubectl .*)", (ROOT / "config/kubernetes.yaml").read_text(), flags=re.MULTILINE):
        run("bash", "-c", command)
    wait_for_cluster(3)


def follow(manual, hosts):
    step("the manual installs three nodes in three zones")
    check_installation(manual)
    release = Release(manual.values("Install"))
    for number in range(DEVICES):
        release.device(number, "-E")
    step("rules and limits change without a restart")
    check_live_changes(release)
    release.publish("before the restart")
    step("other changes replace the pods one by one")
    check_restart(release)
    step("rotated secrets are read")
    check_rotation(release)
    step("only one machine can be drained")
    check_maintenance(manual, release)

    step("the job writes a backup")
    backup = yaml.safe_load(manual.values("Backups"))["backup"]
    release.upgrade("--wait", "--wait-for-jobs", backup=backup | {"image": machines.TOOLS})
    manual.run("Backups")
    manual.placeholders["ARCHIVE"], archived = max(os.listdir("archives")), list(release.published)

    for count in [5, 3, 1, 3]:
        step(f"the cluster is scaled to {count}")
        release.publish(f"before {count} nodes")
        if count == 5:
            run("kubectl", "scale", "statefulset", "brokerd", "--replicas", count)
        else:
            release.upgrade("--force-conflicts", replicaCount=count)
        wait_for_cluster(count)

    step("a new installation finds the secret and the volumes")
    release.publish("before the end")
    secret = get("secret", "brokerd-cluster")["data"]
    remove_all()
    release.upgrade()
    wait_for_cluster(3)
    assert get("secret", "brokerd-cluster")["data"] == secret
    release.check_queues(release.published)

    step("the backup is restored into empty volumes")
    remove_all()
    run("kubectl", "delete", "persistentvolumeclaims", "--all")
    manual.run("Restore")
    wait_for_cluster(3)
    release.check_queues(archived)
    assert not any(manual.left.values()), f"these commands have not run: {manual.left}"

    step("the manifest works without Helm and without a registry")
    check_manifest(hosts)
    step(f"all {DEVICES} devices got all {len(release.published)} messages, and {len(archived)} again from the backup")


def main():
    os.umask(0o022)
    shutil.rmtree(FOLDER, ignore_errors=True)
    (FOLDER / "home").mkdir(parents=True)
    os.chdir(FOLDER / "home")
    for name in ["config", "target"]:
        Path(name).symlink_to(ROOT / name)
    step(f"Kubernetes starts; the logs are in {FOLDER}")
    control_plane.start(FOLDER)
    with contextlib.ExitStack() as cleanup:
        hosts = machines.start(FOLDER, cleanup)
        cleanup.callback(lambda: (FOLDER / "events.log").write_text(run("kubectl", "get", "events,pods", "--all-namespaces")))
        check_all_objects()
        follow(Manual(REPOSITORY=f"{machines.start_registry(FOLDER, hosts[0])}/brokerd", MACHINE="m0"), hosts)


if __name__ == "__main__":
    main()
