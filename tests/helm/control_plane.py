"""The real control plane of Kubernetes, in a network namespace of its own: etcd, API server, controllers and scheduler."""

import json
import os
import subprocess
import time
from pathlib import Path

#: The network exists only in this namespace. Kubernetes refuses pods with loopback addresses.
NETWORK = "10.77.0"
API = f"{NETWORK}.1"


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


def start(folder: Path):
    """Sets KUBECONFIG. The current namespace is `mqtt`, with the Pod Security Standard "restricted"."""
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    for line in ["link set lo up", "link add pods type bridge", f"address add {API}/24 dev pods", "link set pods up"]:
        run("ip", *line.split())
    ca, server, key = folder / "ca.crt", folder / "server.crt", folder / "server.key"
    new = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes"]
    run(*new, "-subj", "/CN=ca", "-keyout", folder / "ca.key", "-out", ca)
    names = ["-addext", f"subjectAltName=DNS:kubernetes.default.svc,IP:{API}", "-addext", "basicConstraints=CA:FALSE"]
    run(*new, "-subj", "/CN=api", "-keyout", key, "-out", server, "-CA", ca, "-CAkey", folder / "ca.key", *names)
    token = os.urandom(16).hex()
    (folder / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "test",
        "clusters": [{"name": "test", "cluster": {"server": f"https://{API}", "certificate-authority": str(ca)}}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "mqtt"}}],
    }
    (folder / "config").write_text(json.dumps(config))
    os.environ |= {"KUBECONFIG": str(folder / "config"), "HOME": str(folder)}

    def daemon(line):
        with (folder / f"{line.split()[0]}.log").open("w") as log:
            subprocess.Popen(line.split(), stdout=log, stderr=log)

    # From version 1.35, pods get the zone of their machine by default.
    is_old = int(run("kube-apiserver", "--version").split(".")[1]) < 35
    daemon("etcd --data-dir /run/etcd")
    daemon(
        f"kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address={API} --advertise-address={API} --secure-port=443 "
        f"--tls-cert-file={server} --tls-private-key-file={key} --token-auth-file={folder}/tokens --authorization-mode=RBAC "
        f"--service-account-issuer=test --service-account-key-file={key} --service-account-signing-key-file={key} "
        f"--service-cluster-ip-range=10.78.0.0/24 {'--feature-gates=PodTopologyLabelsAdmission=true' if is_old else ''}"
    )
    until("the API server is ready", lambda: run("kubectl", "get", "--raw", "/readyz"))
    common = f"--kubeconfig={folder}/config --leader-elect=false --secure-port=0"
    # Nothing reports the health of the machines.
    daemon(f"kube-controller-manager {common} --controllers=*,-node-lifecycle-controller --root-ca-file={ca}")
    daemon(f"kube-scheduler {common}")
    run("kubectl", "create", "namespace", "mqtt")
    policies = [f"pod-security.kubernetes.io/{mode}=restricted" for mode in ["enforce", "warn"]]
    run("kubectl", "label", "namespace", "mqtt", *policies)
