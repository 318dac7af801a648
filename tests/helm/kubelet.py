"""Stands in for the kubelets of six machines in three zones, because no container runtime is needed to test the chart.

A pod is a process of brokerd, with the pod's user, environment and volumes, in a root directory and a network namespace of its
own. It has no cgroup, no seccomp profile, no read-only root, and no address of a service.
"""

import base64
import http.client
import itertools
import json
import os
import re
import shutil
import subprocess
import threading
import time
import traceback
from pathlib import Path

from control_plane import API, NETWORK, get, run

ACCOUNT = "var/run/secrets/kubernetes.io/serviceaccount"


def add_machines():
    objects = []
    for number, zone in enumerate("aabbcc"):
        labels = {"kubernetes.io/hostname": f"m{number}", "topology.kubernetes.io/zone": f"zone-{zone}"}
        room = {"cpu": "16", "memory": "64Gi", "pods": "100"}
        status = {"capacity": room, "allocatable": room, "conditions": [{"type": "Ready", "status": "True"}]}
        objects.append({"kind": "Node", "metadata": {"name": f"m{number}", "labels": labels}, "status": status})
        volume = {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}}
        objects.append({"kind": "PersistentVolume", "metadata": {"name": f"v{number}"}, "spec": volume})
    run("kubectl", "create", "--filename", "-", given="".join(json.dumps(it | {"apiVersion": "v1"}) for it in objects))
    run("kubectl", "taint", "nodes", "--all", "node.kubernetes.io/not-ready-")


def files_of(source, objects):
    """The files of a ConfigMap or Secret in a volume."""
    kind, given = next((kind, source[key]) for key, kind in [("configMap", "ConfigMap"), ("secret", "Secret")] if key in source)
    found = objects.get((kind, given.get("name") or given["secretName"]))
    assert found or given.get("optional"), f"{given} is missing"
    data = {key: base64.b64decode(it) if kind == "Secret" else it.encode() for key, it in (found or {}).get("data", {}).items()}
    return {item["path"]: data[item["key"]] for item in given["items"]} if "items" in given else data


class Pod:
    """Its directory outlives it, and so keeps the volume `data`."""

    def __init__(self, spec, number, folder, objects):
        self.spec, self.name, self.address = spec, spec["metadata"]["name"], f"{NETWORK}.{number}"
        self.root, self.network, self.container = folder / self.name, f"pod{number}", spec["spec"]["containers"][0]
        self.user = spec["spec"]["securityContext"]["runAsUser"]
        self.files, self.is_ready, self.stop_by, self.starts = {}, None, None, 0
        self.make_root(folder)
        self.mount(objects)
        run("ip", "netns", "add", self.network)
        run("ip", "link", "add", self.network, "master", "pods", "up", "type", "veth", "peer", "eth0", "netns", self.network)
        for line in ["link set lo up", f"address add {self.address}/24 dev eth0", "link set eth0 up"]:
            run("ip", "-n", self.network, *line.split())
        self.start()

    def make_root(self, folder):
        if not self.root.exists():
            shutil.copytree(folder / "image", self.root, copy_function=os.link)
        for own in ["var/lib/brokerd", "run/brokerd", "proc", ACCOUNT]:
            (self.root / own).mkdir(parents=True, exist_ok=True)
            os.chown(self.root / own, self.user, self.user)
        token = run("kubectl", "create", "token", self.spec["spec"]["serviceAccountName"])
        for name, text in [("token", token), ("namespace", "mqtt"), ("ca.crt", (folder / "ca.crt").read_text())]:
            (self.root / ACCOUNT / name).write_text(text)

    def mount(self, objects):
        """Replaces all files of a volume at once through a link, as the kubelet does."""
        volumes = {volume["name"]: volume for volume in self.spec["spec"]["volumes"]}
        for mount in self.container["volumeMounts"]:
            volume, folder = volumes[mount["name"]], self.root / mount["mountPath"][1:]
            given = volume.get("projected") or volume.get("secret")
            if not given or mount["mountPath"][1:] == ACCOUNT:
                continue
            files = {name: it for source in given.get("sources", [volume]) for name, it in files_of(source, objects).items()}
            if self.files.get(folder) == files:
                continue
            version = folder / f"..{time.time_ns()}"
            version.mkdir(parents=True)
            for name, content in files.items():
                (version / name).write_bytes(content)
                os.chown(version / name, 0, self.spec["spec"]["securityContext"]["fsGroup"])
                (version / name).chmod(given["defaultMode"] | 0o440)
            (folder / "..new").symlink_to(version.name)
            (folder / "..new").rename(folder / "..data")
            for name in (name for name in files if not (folder / name).is_symlink()):
                (folder / name).symlink_to(f"..data/{name}")
            self.files[folder] = files

    def inside(self, *words):
        enter = f'mount -t proc proc {self.root}/proc && exec chroot --userspec={self.user}:{self.user} {self.root} "$@"'
        return ["ip", "netns", "exec", self.network, "sh", "-c", enter, "sh", *words]

    def start(self):
        fields = {"metadata.name": self.name, "status.podIP": self.address}
        fields |= {f"metadata.labels['{key}']": value for key, value in self.spec["metadata"]["labels"].items()}
        self.environment = {"PATH": os.environ["PATH"], "XDG_STATE_HOME": "/var/lib", "XDG_RUNTIME_DIR": "/run"}

        def expanded(text):
            return re.sub(r"\$\((\w+)\)", lambda found: self.environment[found[1]], text)

        for it in self.container["env"]:
            value = expanded(it["value"]) if "value" in it else fields.get(it["valueFrom"]["fieldRef"]["fieldPath"], "")
            self.environment[it["name"]] = value
        command = self.inside("/usr/bin/brokerd", "--config", "/etc/brokerd/brokerd.toml", *map(expanded, self.container["args"]))
        with self.root.with_suffix(".log").open("a") as log:
            self.process = subprocess.Popen(command, env=self.environment, stdout=log, stderr=log)
        self.starts += 1

    def brokerctl(self, *words):
        command = self.inside("/usr/bin/brokerctl", "--output", "json", *words)
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def probe(self):
        wanted = self.container["readinessProbe"]["httpGet"]
        port = next(port["containerPort"] for port in self.container["ports"] if port["name"] == wanted["port"])
        connection = http.client.HTTPConnection(self.address, port, timeout=1)
        try:
            connection.request("GET", wanted["path"])
            is_ready = connection.getresponse().status == 200
        except OSError:
            is_ready = False
        connection.close()
        if is_ready != self.is_ready:
            ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
            status = {"phase": "Running", "podIP": self.address, "podIPs": [{"ip": self.address}], "conditions": [ready]}
            run("kubectl", "patch", "pod", self.name, "--subresource", "status", "--patch", json.dumps({"status": status}))
            self.is_ready = is_ready

    def stop(self):
        """Returns whether the pod is gone."""
        if self.stop_by is None:
            self.stop_by = time.monotonic() + self.spec["spec"]["terminationGracePeriodSeconds"]
            self.process.terminate()
        assert time.monotonic() < self.stop_by, f"{self.name} needs more than its grace period"
        if self.process.poll() is None:
            return False
        run("ip", "netns", "delete", self.network)
        run("kubectl", "delete", "pod", self.name, "--grace-period=0", "--force", "--wait=false", "--ignore-not-found")
        return True


class Kubelet(threading.Thread):
    def __init__(self, folder: Path):
        super().__init__(daemon=True)
        self.folder, self.numbers, self.pods, self.ended = folder, itertools.count(10), {}, set()
        for program in map(shutil.which, ["brokerd", "brokerctl"]):
            libraries = {word: word for word in run("ldd", program).split() if word.startswith("/")}
            for source, path in (libraries | {program: f"/usr/bin/{Path(program).name}"}).items():
                (folder / f"image{path}").parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(source, folder / f"image{path}")
        (folder / "image/etc").mkdir()
        (folder / "image/etc/hosts").write_text(f"{API} kubernetes.default.svc\n")
        add_machines()

    def step(self):
        objects = {(it["kind"], it["metadata"]["name"]): it for it in get("pods,configmaps,secrets")["items"]}
        for (kind, name), spec in objects.items():
            if kind != "Pod" or "nodeName" not in spec["spec"] or spec["metadata"]["uid"] in self.ended:
                continue
            if name not in self.pods:
                self.pods[name] = Pod(spec, next(self.numbers), self.folder, objects)
            pod = self.pods[name]
            if "deletionTimestamp" not in spec["metadata"]:
                pod.mount(objects)
                if pod.process.poll() is not None:
                    pod.start()
            elif pod.stop():
                self.ended.add(self.pods.pop(name).spec["metadata"]["uid"])
                continue
            pod.probe()

    def run(self):
        try:
            while True:
                self.step()
                time.sleep(1)
        except Exception:
            traceback.print_exc()
            os._exit(1)
