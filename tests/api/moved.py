"""Pairs the released modules that have moved to other crates with their new places.

    moved.py OLD NEW OUT      two directories with the rustdoc JSON of each crate, and one for the results

cargo-semver-checks follows no re-export into another crate, so it would report such a module as removed. For each crate and
each moved module, this writes NAME.old.json and NAME.new.json. Those of a module have that module as their root.
"""

import json
import sys
from pathlib import Path
from typing import Any

Document = dict[str, Any]


def with_root(document: Document, name: str, items: list[int]) -> Document:
    root = document["index"][str(document["root"])]
    root = root | {"name": name, "inner": {"module": root["inner"]["module"] | {"items": items}}}
    return document | {"index": document["index"] | {str(document["root"]): root}}


def items_of(document: Document, module: int) -> list[int]:
    items: list[int] = document["index"][str(module)]["inner"]["module"]["items"]
    return items


def foreign_modules(document: Document) -> dict[str, list[str]]:
    """The modules that a crate re-exports from other crates, with their paths there."""
    uses = [item["inner"]["use"] for item in document["index"].values() if "use" in item["inner"]]
    targets = [(use["name"], document["paths"].get(str(use["id"]))) for use in uses if not use["is_glob"]]
    return {name: it["path"] for name, it in targets if it and it["kind"] == "module" and it["crate_id"] != 0}


def main() -> None:
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    old_directory, new_directory, out = map(Path, sys.argv[1:])
    crates = {file.stem: json.loads(file.read_bytes()) for file in new_directory.glob("*.json")}

    def write(name: str, old: Document, new: Document) -> None:
        (out / f"{name}.old.json").write_text(json.dumps(old))
        (out / f"{name}.new.json").write_text(json.dumps(new))

    for file in old_directory.glob("*.json"):
        crate, old, staying = file.stem, json.loads(file.read_bytes()), []
        if crate not in crates:
            sys.exit(f"the crate {crate} was removed")
        foreign = foreign_modules(crates[crate])
        for number in items_of(old, old["root"]):
            item = old["index"][str(number)]
            if "module" not in item["inner"] or item["name"] not in foreign:
                staying.append(number)
                continue
            path = foreign[item["name"]]
            new = crates[path[0]]
            (module,) = (int(key) for key, it in new["paths"].items() if (it["kind"], it["path"]) == ("module", path))
            pair = with_root(old, crate, items_of(old, number)), with_root(new, crate, items_of(new, module))
            write(f"{crate}::{item['name']}", *pair)
        write(crate, with_root(old, crate, staying), crates[crate])


if __name__ == "__main__":
    main()
