"""Prints the notices of the libraries that are compiled into the programs: their licences ask for it. Reads what
`cargo metadata --filter-platform TARGET` says."""

import json
import sys
from pathlib import Path
from typing import Any

NOTICES = ("LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE")


def compiled_in(metadata: dict[str, Any]) -> list[dict[str, Any]]:
    """The packages of others that the two programs are linked with, by name."""
    packages = {package["id"]: package for package in metadata["packages"]}
    nodes = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
    found: set[str] = set()
    ahead = [id for id, package in packages.items() if package["name"] in ("brokerd", "brokerctl")]
    while ahead:
        id = ahead.pop()
        if id not in found:
            found.add(id)
            ahead += [dep["pkg"] for dep in nodes[id] if any(kind["kind"] is None for kind in dep["dep_kinds"])]
    of_others = [packages[id] for id in found if packages[id]["source"] is not None]
    return sorted(of_others, key=lambda package: (package["name"], package["version"]))


def main() -> None:
    """Every text once, below the names of all that come with it."""
    users: dict[str, list[str]] = {}
    for package in compiled_in(json.load(sys.stdin)):
        name = f"{package['name']} {package['version']} ({package['license']})"
        folder = Path(package["manifest_path"]).parent
        # Such a crate contains a C library, which has notices of its own.
        paths = folder.rglob("*") if package["links"] else folder.iterdir()
        files = [path for path in paths if path.is_file() and path.name.upper().startswith(NOTICES)]
        texts = {path.read_text(errors="replace").strip() for path in files}
        for text in sorted(texts) or {"by " + (", ".join(package["authors"]) or "its authors")}:
            users.setdefault(text, []).append(name)
    for text, names in users.items():
        print("\n".join(names), "\n\n", text, "\n\n", "-" * 80, "\n", sep="")


if __name__ == "__main__":
    main()
