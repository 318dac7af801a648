"""Three machines in three zones, each with a real kubelet, containerd and runc, and with local volumes.

They share a kernel, a network namespace and one kube-proxy. Each has its own mounts, host name and address.
"""

import contextlib
import json
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

from control_plane import API, NETWORK, daemon, get, run, until

sys.path.append(str(Path(__file__).resolve().parents[2] / "config/package"))
import image

VOLUMES = 6
#: It stands in for the image of the backup job, which no test can download.
TOOLS = "tools:test"

CONTAINERD = """version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:test"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "{folder}/cni" }}
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
    "clusterDNS": [API],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    "healthzPort": 0,
    "volumePluginDir": "/var/lib/volume-plugins",
    # A changed Secret reaches its pod sooner.
    "syncFrequency": "5s",
    # The kubelet does not own the machine on which the test runs.
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "failSwapOn": False,
    "failCgroupV1": False,
    "imageGCHighThresholdPercent": 100,
    "evictionHard": {"memory.available": "1Mi"},
}


def small_image(folder: Path, name, programs, command):
    layer = image.Layer(0)
    files = {f"bin/{program}": Path(shutil.which(program)) for program in ["busybox", *programs]}
    for program in list(files.values()):
        # ldd fails for a static program.
        with contextlib.suppress(subprocess.CalledProcessError):
            files |= {str(library)[1:]: library for library in image.libraries(program)}
    for path, source in files.items():
        layer.add(path, source.read_bytes(), 0o755)
    for applet in set(run("busybox", "--list").split()) - {"busybox"}:
        link = tarfile.TarInfo(f"bin/{applet}")
        link.type, link.linkname = tarfile.SYMTYPE, "busybox"
        layer.tar.addfile(link)
    architecture = run("dpkg", "--print-architecture").strip()
    archive = folder / f"{name.split(':')[0]}.tar"
    archive.write_bytes(image.pack(layer.close(), name, {"Env": ["PATH=/bin"], "Cmd": command}, architecture, 0))
    return archive


class Machine:
    def __init__(self, folder: Path, number):
        self.name, self.address = f"m{number}", f"{NETWORK}.{10 + number}"
        self.folder, self.socket = folder / self.name, Path(f"/run/{self.name}/containerd.sock")
        for name in ["lib", "log", "cni", *(f"volume{it}" for it in range(VOLUMES))]:
            (self.folder / name).mkdir(parents=True)
        self.socket.parent.mkdir()
        run("ip", "address", "add", f"{self.address}/24", "dev", "lan")
        addresses = {"type": "host-local", "subnet": f"10.79.{number}.0/24", "routes": [{"dst": "0.0.0.0/0"}]}
        network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": addresses}]}
        (self.folder / "cni/pods.conflist").write_text(json.dumps(network))
        (self.folder / "containerd.toml").write_text(CONTAINERD.format(folder=self.folder))
        (self.folder / "kubelet.json").write_text(json.dumps(KUBELET | {"address": self.address}))
        own = f"""set -e; cd {self.folder}; hostname {self.name}
            mount --bind lib /var/lib; mount --bind log /var/log; mount --bind {self.socket.parent} /run/containerd
            mount --make-rshared /; exec containerd --config containerd.toml"""
        self.containerd = daemon(self.folder / "containerd", "unshare", "--mount", "--uts", "sh", "-c", own)
        until("containerd listens", self.socket.exists)
        self.kubelet = None

    def ctr(self, *words):
        return run("ctr", "--address", self.socket, "--namespace", "k8s.io", *words)

    def join(self):
        inside = ["nsenter", "--target", self.containerd.pid, "--mount", "--uts"]
        files = [f"--config={self.folder}/kubelet.json", f"--kubeconfig={self.folder.parent}/config"]
        place = [f"--node-ip={self.address}", f"--node-labels=topology.kubernetes.io/zone=zone-{self.name}"]
        self.kubelet = daemon(self.folder / "kubelet", *inside, "kubelet", *files, *place)
        here = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [self.name]}]}
        spec = {"capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "local"}
        spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [here]}}
        for number in range(VOLUMES):
            local = {"local": {"path": f"{self.folder}/volume{number}"}}
            create("v1", "PersistentVolume", {"name": f"{self.name}-{number}"}, spec=spec | local)

    def stop(self):
        """The cgroups of containers would outlive the namespaces."""
        if self.kubelet:
            self.kubelet.kill()
        for task in self.ctr("tasks", "list", "--quiet").split():
            with contextlib.suppress(AssertionError):
                self.ctr("tasks", "delete", "--force", task)


def create(version, kind, metadata, **fields):
    head = {"apiVersion": version, "kind": kind, "metadata": metadata}
    run("kubectl", "create", "--filename", "-", given=json.dumps(head | fields))


def start(folder: Path, cleanup: contextlib.ExitStack):
    # The kubelet would change settings of the whole kernel. It gets files in place of those that it insists on.
    for settings in ["/proc/sys/vm", "/proc/sys/kernel"]:
        run("mount", "--bind", "--read-only", settings, settings)
    for setting in ["vm/overcommit_memory", "kernel/panic", "kernel/panic_on_oops"]:
        (file := folder / Path(setting).name).write_text("0")
        run("mount", "--bind", file, f"/proc/sys/{setting}")
    Path("/run/containerd").mkdir()
    images = [small_image(folder, "pause:test", [], ["sleep", "1d"]), small_image(folder, TOOLS, ["kubectl"], ["sh"])]
    default = {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    binding = {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
    create("storage.k8s.io/v1", "StorageClass", default, **binding)
    machines = [Machine(folder, number) for number in range(3)]
    for machine in machines:
        cleanup.callback(machine.stop)
        for archive in images:
            machine.ctr("images", "import", archive)
        machine.join()
    until("the machines are ready", lambda: [it["spec"].get("taints") for it in get("nodes")["items"]] == [None] * 3)
    untouched = ["--conntrack-max-per-core=0", "--conntrack-tcp-timeout-established=0", "--conntrack-tcp-timeout-close-wait=0"]
    daemon(folder / "kube-proxy", "kube-proxy", f"--kubeconfig={folder}/config", "--hostname-override=m0", *untouched)
    return machines


def start_registry(folder: Path, machine: Machine):
    """Also starts Docker, to push to it. Returns its address, for which Docker and containerd need no TLS."""
    address = "127.0.0.1:5000"
    settings = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": f"{folder}/registry"}}, "http": {"addr": address}}
    (folder / "registry.json").write_text(json.dumps(settings))
    daemon(folder / "registry", "docker-registry", "serve", folder / "registry.json")
    # Docker writes a key there.
    run("mount", "-t", "tmpfs", "tmpfs", "/etc/docker")
    alone = ["--iptables=false", "--bridge=none", "--storage-driver=vfs", f"--data-root={folder}/docker"]
    daemon(folder / "docker", "dockerd", f"--containerd={machine.socket}", *alone)
    until("Docker answers", lambda: run("docker", "version"))
    return address
