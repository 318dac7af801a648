"""Writes an image of the two programs and the shared libraries that they need, in the format of `docker save`. It has no base
image, no shell and no registry: what is in it is listed here."""

import gzip
import hashlib
import io
import json
import os
import re
import subprocess
import sys
import tarfile
from pathlib import Path

USER = 65532
CERTIFICATES = Path("/usr/share/ca-certificates/mozilla")
ETC = {
    "etc/passwd": f"root:x:0:0:root:/root:/nonexistent\nbrokerd:x:{USER}:{USER}:brokerd:/var/lib/brokerd:/nonexistent\n",
    "etc/group": f"root:x:0:\nbrokerd:x:{USER}:\n",
    "etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
}
# The broker's own defaults then lead to the volume and the socket, whatever configuration is mounted, and so do brokerctl's.
ENVIRONMENT = [
    "PATH=/usr/bin",
    "XDG_STATE_HOME=/var/lib",
    "XDG_RUNTIME_DIR=/run",
    # brokerctl does not trust a default socket in a directory that all can write to, such as an emptyDir of Kubernetes.
    "BROKERCTL_ENDPOINT=unix:/run/brokerd/admin.sock",
    "RUST_BACKTRACE=1",
    "RUST_LIB_BACKTRACE=0",
]
SECOND = 1_000_000_000


class Layer:
    """A file system, the same for the same files."""

    def __init__(self, time: int) -> None:
        self.bytes = io.BytesIO()
        self.tar = tarfile.TarFile(fileobj=self.bytes, mode="w", format=tarfile.GNU_FORMAT)
        self.time = time

    def add(self, path: str, content: bytes | None, mode: int, user: int = 0) -> None:
        """A file, or a folder where there is no content."""
        info = tarfile.TarInfo(path)
        info.type = tarfile.DIRTYPE if content is None else tarfile.REGTYPE
        info.mode, info.uid, info.gid, info.mtime = mode, user, user, self.time
        info.size = len(content or b"")
        self.tar.addfile(info, io.BytesIO(content or b""))

    def close(self) -> bytes:
        self.tar.close()
        return self.bytes.getvalue()


def libraries(program: Path) -> set[Path]:
    """As the loader finds them: the loader itself too, at the path that the program names."""
    lines = subprocess.run(["ldd", program], check=True, capture_output=True, text=True).stdout.splitlines()
    return {Path(word) for line in lines for word in line.split() if word.startswith("/")}


def package_of(library: Path) -> str:
    """Debian registers some libraries below /lib, and others below /usr/lib, which is the same directory."""
    real = str(library.resolve())
    found = subprocess.run(["dpkg-query", "--search", real, real.removeprefix("/usr")], capture_output=True, text=True).stdout
    if not found:
        sys.exit(f"{library} belongs to no package, so its licence is unknown: build with the libraries of the distribution")
    return found.split(": ")[0]


def notices(package: str) -> dict[str, bytes]:
    """The licences of a package, and its record. That names the version of its source, and scanners of images read it."""
    name = package.split(":")[0]
    notice = Path("/usr/share/doc", name, "copyright")
    named = re.findall(r"/usr/share/common-licenses/[\w.+-]*\w", notice.read_text(errors="replace"))
    files = {str(path)[1:]: path.read_bytes() for path in [notice, *map(Path, named)] if path.is_file()}
    return files | {f"var/lib/dpkg/status.d/{name}": subprocess.check_output(["dpkg-query", "--status", package])}


def file_system(files: Path, time: int) -> bytes:
    """Everything that is in the image."""
    layer = Layer(time)
    programs = [files / "usr/bin" / name for name in ("brokerd", "brokerctl")]
    content = {str(program.relative_to(files)): (program.read_bytes(), 0o755) for program in programs}
    shared = set().union(*map(libraries, programs))
    for library in shared:
        content[str(library)[1:]] = (library.read_bytes(), 0o755)
    for package in {"ca-certificates", *map(package_of, shared)}:
        content |= {path: (data, 0o644) for path, data in notices(package).items()}
    authorities = b"".join(path.read_bytes() for path in sorted(CERTIFICATES.glob("*.crt")))
    content["etc/ssl/certs/ca-certificates.crt"] = (authorities, 0o644)
    for path in ("etc/brokerd/brokerd.toml", "usr/share/doc/brokerd/licenses"):
        content[path] = ((files / path).read_bytes(), 0o644)
    content |= {path: (text.encode(), 0o644) for path, text in ETC.items()}
    folders = {str(parent) for path in content for parent in Path(path).parents} - {"."}
    for folder in sorted(folders | {"run", "var", "var/lib"}):
        layer.add(folder, None, 0o755)
    layer.add("tmp", None, 0o1777)
    for own in ("run/brokerd", "var/lib/brokerd"):
        layer.add(own, None, 0o700, USER)
    for path, (data, mode) in sorted(content.items()):
        layer.add(path, data, mode)
    return layer.close()


def pack(root: bytes, name: str, settings: dict[str, object], architecture: str, time: int) -> bytes:
    """containerd completes a short name only in this format. From a layout of OCI, it would store a name that nothing finds."""
    image = Layer(time)
    for folder in ("blobs", "blobs/sha256"):
        image.add(folder, None, 0o755)

    def blob(data: bytes) -> str:
        path = f"blobs/sha256/{hashlib.sha256(data).hexdigest()}"
        image.add(path, data, 0o644)
        return path

    def document(content: object) -> bytes:
        return json.dumps(content, sort_keys=True).encode()

    layer = blob(gzip.compress(root, compresslevel=6, mtime=0))
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(root).hexdigest()}"]}
    config = blob(document({"architecture": architecture, "os": "linux", "config": settings, "rootfs": rootfs}))
    image.add("manifest.json", document([{"Config": config, "RepoTags": [name], "Layers": [layer]}]), 0o644)
    return image.close()


def archive(files: Path, version: str, architecture: str, out: Path) -> None:
    time = int(os.environ["SOURCE_DATE_EPOCH"])
    settings = {
        "User": f"{USER}:{USER}",
        "Entrypoint": ["/usr/bin/brokerd", "--config", "/etc/brokerd/brokerd.toml"],
        "Env": ENVIRONMENT,
        "ExposedPorts": {"1883/tcp": {}},
        "Volumes": {"/var/lib/brokerd": {}},
        "Healthcheck": {
            "Test": ["CMD", "/usr/bin/brokerctl", "status"],
            "Interval": 10 * SECOND,
            "Timeout": 6 * SECOND,
            "StartPeriod": 300 * SECOND,
        },
        "Labels": {"org.opencontainers.image.version": version, "org.opencontainers.image.licenses": "Apache-2.0"},
    }
    out.write_bytes(pack(file_system(files, time), f"brokerd:{version}", settings, architecture, time))


if __name__ == "__main__":
    files, version, architecture, out = sys.argv[1:]
    archive(Path(files), version, architecture, Path(out))
