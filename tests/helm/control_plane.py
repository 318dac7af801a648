"""The real control plane of Kubernetes, in a network namespace of its own: etcd, API server, controllers, scheduler, DNS."""

import json
import os
import subprocess
import time
from pathlib import Path

#: The network exists only in this namespace. Kubernetes refuses pods with loopback addresses.
NETWORK = "10.77.0"
API = f"{NETWORK}.1"
SERVICES = "10.78.0"


def run(*words, given=None):
    done = subprocess.run([str(word) for word in words], input=given, capture_output=True, text=True)
    assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout


def get(*words):
    return json.loads(run("kubectl", "get", "--output", "json", *words))


def until(what, look, seconds=180):
    """Returns the first result that is true."""
    end, last = time.monotonic() + seconds, None
    while time.monotonic() < end:
        try:
            if last := look():
                return last
        except (AssertionError, OSError) as error:
            last = error
        time.sleep(1)
    raise AssertionError(f"waited in vain until {what}: {last}")


def daemon(log: Path, *words):
    """It ends with the namespace."""
    with log.with_suffix(".log").open("w") as file:
        return subprocess.Popen([str(word) for word in words], stdout=file, stderr=file)


def start(folder: Path):
    """Sets KUBECONFIG. Every namespace has the Pod Security Standard "restricted"."""
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    for line in ["link set lo up", "link add lan type bridge", f"address add {API}/24 dev lan", "link set lan up"]:
        run("ip", *line.split())
    run("ip", "route", "add", f"{SERVICES}.0/24", "dev", "lan")
    ca, server, key = folder / "ca.crt", folder / "server.crt", folder / "server.key"
    new = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes"]
    run(*new, "-subj", "/CN=ca", "-keyout", folder / "ca.key", "-out", ca)
    names = ["-addext", f"subjectAltName=DNS:kubernetes.default.svc,IP:{API},IP:{SERVICES}.1"]
    names += ["-addext", "basicConstraints=CA:FALSE"]
    run(*new, "-subj", "/CN=api", "-keyout", key, "-out", server, "-CA", ca, "-CAkey", folder / "ca.key", *names)
    token = os.urandom(16).hex()
    (folder / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "test",
        "clusters": [{"name": "test", "cluster": {"server": f"https://{API}", "certificate-authority": str(ca)}}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
    }
    (folder / "config").write_text(json.dumps(config))
    os.environ |= {"KUBECONFIG": str(folder / "config"), "HOME": str(folder)}

    policy = {"apiVersion": "pod-security.admission.config.k8s.io/v1", "kind": "PodSecurityConfiguration"}
    plugin = {"name": "PodSecurity", "configuration": policy | {"defaults": {"enforce": "restricted", "warn": "restricted"}}}
    admission = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration", "plugins": [plugin]}
    (folder / "admission").write_text(json.dumps(admission))

    def part(line):
        daemon(folder / line.split()[0], *line.split())

    # From version 1.35, pods get the zone of their machine by default.
    is_old = int(run("kube-apiserver", "--version").split(".")[1]) < 35
    part("etcd --data-dir /run/etcd")
    part(
        f"kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address={API} --advertise-address={API} --secure-port=443 "
        f"--tls-cert-file={server} --tls-private-key-file={key} --token-auth-file={folder}/tokens --authorization-mode=RBAC "
        f"--service-account-issuer=test --service-account-key-file={key} --service-account-signing-key-file={key} "
        f"--admission-control-config-file={folder}/admission --kubelet-preferred-address-types=InternalIP "
        f"--service-cluster-ip-range={SERVICES}.0/24 {'--feature-gates=PodTopologyLabelsAdmission=true' if is_old else ''}"
    )
    until("the API server is ready", lambda: run("kubectl", "get", "--raw", "/readyz"))
    common = f"--kubeconfig={folder}/config --leader-elect=false --secure-port=0"
    part(f"kube-controller-manager {common} --root-ca-file={ca} --flex-volume-plugin-dir={folder}/flex")
    part(f"kube-scheduler {common}")
    plugin = f"kubernetes cluster.local {{\nkubeconfig {folder}/config test\n}}"
    (folder / "Corefile").write_text(f".:53 {{\nbind {API}\n{plugin}\n}}\n")
    part(f"coredns -conf {folder}/Corefile")
