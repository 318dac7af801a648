"""Compares what cargo-semver-checks does not: the types in signatures, and items that are re-exported from other crates.

    signatures.py OLD NEW                 two directories with the rustdoc JSON of each crate
    signatures.py --additions OLD NEW     lists the new public items instead

Every difference in a signature counts, except for the names of parameters. Even a more general parameter can break the
type inference of a caller. The exit status for a break is 100, as in cargo-semver-checks.
"""

import json
import sys
from pathlib import Path

# The parts of an item that its users depend on. Its members are compared one by one.
SIGNATURE_KEYS = ("sig", "generics", "bounds", "type")


class Api:
    """The public items of a source tree. The key of an item is the name of its crate and its id there."""

    def __init__(self, directory):
        self.crates = {file.stem: json.loads(file.read_bytes()) for file in sorted(Path(directory).glob("*.json"))}
        self.definitions = {
            (entry["kind"], *entry["path"]): (crate, int(number))
            for crate, document in self.crates.items()
            for number, entry in document["paths"].items()
            if entry["crate_id"] == 0
        }
        self.former_names = {}
        self.public = {}
        for crate, document in self.crates.items():
            self.visit(crate, (crate, document["root"]))

    def item(self, key):
        """None for an item of a dependency."""
        return self.crates[key[0]]["index"].get(str(key[1]))

    def inner(self, key):
        item = self.item(key)
        return next(iter(item["inner"].items())) if item else ("external", {})

    def resolve(self, crate, number):
        """Follows a reference into other crates, and through aliases that only rename a type."""
        key = (crate, number)
        if entry := self.crates[crate]["paths"].get(str(number)):
            key = self.definitions.get((entry["kind"], *entry["path"]), key)
        kind, inner = self.inner(key)
        if kind == "type_alias" and (target := inner["type"].get("resolved_path")) and not target["args"]:
            return self.resolve(key[0], target["id"])
        return key

    def name(self, key):
        """Leaves out modules, because a type may move between private ones."""
        path = self.crates[key[0]]["paths"][str(key[1])]["path"]
        return self.former_names.get(key, path[-1]) if path[0] in self.crates else f"{path[0]}::{path[-1]}"

    def parts(self, key):
        """The ids of fields, variants, or the items of a module or trait."""
        kind, inner = self.inner(key)
        if kind in ("struct", "variant") and isinstance(inner["kind"], dict):
            (fields,) = inner["kind"].values()
            return fields["fields"] if isinstance(fields, dict) else fields
        return inner.get("variants", inner.get("items", [])) if kind in ("enum", "module", "trait") else []

    def members(self, key):
        crate, (kind, inner) = key[0], self.inner(key)
        numbers = list(self.parts(key))
        for number in inner["impls"] if kind in ("struct", "enum") else []:
            _, block = self.inner((crate, number))
            numbers += [] if block["trait"] else block["items"]
        for number in numbers:
            item = self.item((crate, number))
            if item["visibility"] not in ("public", "default") or "#[doc(hidden)]" in str(item["attrs"]):
                continue
            use = item["inner"].get("use")
            if use and use["is_glob"]:
                yield from self.members(self.resolve(crate, use["id"]))
            else:
                yield (use or item)["name"], self.resolve(crate, (use or item)["id"])

    def visit(self, path, key):
        self.public[path] = key
        for name, member in self.members(key):
            # A function may have the same name as a field or a module.
            self.visit(f"{path}::{name}{'()' if self.inner(member)[0] == 'function' else ''}", member)

    def normalize(self, crate, value):
        if isinstance(value, list):
            return [self.normalize(crate, each) for each in value]
        if not isinstance(value, dict):
            return value
        if "id" in value and "path" in value:
            return [self.name(self.resolve(crate, value["id"])), self.normalize(crate, value["args"])]
        if "is_c_variadic" in value:
            value = value | {"inputs": [kind for _name, kind in value["inputs"]]}
        if str(value.get("name")).startswith("impl "):
            return self.normalize(crate, value["kind"])  # the name repeats the bounds as the source spells them
        return {name: self.normalize(crate, each) for name, each in value.items()}

    def signature(self, key):
        kind, inner = self.inner(key)
        if kind == "external":
            return self.name(key)
        if kind in ("struct_field", "macro"):
            return kind, self.normalize(key[0], inner)
        is_async = kind == "function" and inner["header"]["is_async"]
        return kind, is_async, self.normalize(key[0], [inner.get(name) for name in SIGNATURE_KEYS])

    def is_exhaustive(self, key):
        """Whether users can write a literal or a `match` that names all parts."""
        if self.inner(key)[0] not in ("struct", "enum", "variant") or "non_exhaustive" in self.item(key)["attrs"]:
            return False
        return all(self.item((key[0], part))["visibility"] in ("public", "default") for part in self.parts(key))

    def part_names(self, key):
        return {self.item((key[0], part))["name"] for part in self.parts(key)}


def find_breaks(old, new):
    """Returns one line for each broken item, even if it has several paths."""
    for path, key in old.public.items():
        if path in new.public and old.inner(key)[0] in ("struct", "enum", "trait", "type_alias"):
            new.former_names[new.public[path]] = old.name(key)
    breaks = {}
    for path, key in old.public.items():
        current = new.public.get(path)
        if current is None:
            if path.rpartition("::")[0] in new.public:
                breaks.setdefault(key, f"removed: {path}")
        elif old.signature(key) != new.signature(current):
            breaks.setdefault(key, f"changed: {path}")
        elif old.is_exhaustive(key) and (added := new.part_names(current) - old.part_names(key)):
            breaks.setdefault(key, f"extended: {path} ({', '.join(sorted(added))})")
    return sorted(breaks.values())


def find_additions(old, new):
    """Returns one line for each new item, with its shortest path. A new path to an old item is no addition."""
    known = {key for path, key in new.public.items() if path in old.public}
    additions = {}
    for path in sorted(new.public, key=len):
        if (key := new.public[path]) not in known:
            cannot_grow = new.inner(key)[0] != "variant" and new.is_exhaustive(key)
            additions.setdefault(key, f"added: {path}{' (exhaustive)' if cannot_grow else ''}")
    return sorted(additions.values())


def main():
    directories = [argument for argument in sys.argv[1:] if argument != "--additions"]
    if len(directories) != 2:
        sys.exit(__doc__)
    old, new = map(Api, directories)
    if not old.public:
        sys.exit(f"{directories[0]} has no rustdoc JSON")
    if "--additions" in sys.argv:
        additions = find_additions(old, new)
        print(*additions, f"additions: {len(additions)} public items are new", sep="\n")
        return
    breaks = find_breaks(old, new)
    print(*breaks, f"signatures: {len(old.public)} public paths compared, {len(breaks)} items broken", sep="\n")
    sys.exit(100 if breaks else 0)


if __name__ == "__main__":
    main()
