"""The examples of docs/kubernetes.md."""

import re
from pathlib import Path

from control_plane import run

ROOT = Path(__file__).resolve().parents[2]


class Manual:
    def __init__(self, **placeholders):
        sections = re.split(r"^## (.*)\n", (ROOT / "docs/kubernetes.md").read_text(), flags=re.MULTILINE)[1:]
        self.sections, self.placeholders = dict(zip(sections[::2], sections[1::2], strict=True)), placeholders
        #: The commands that have not run yet.
        self.left = {name: re.findall(r"^\$ (.*)", text, flags=re.MULTILINE) for name, text in self.sections.items()}

    def filled(self, text):
        return re.sub("|".join(self.placeholders), lambda found: self.placeholders[found[0]], text)

    def values(self, section):
        return self.filled(re.search(r"```yaml\n(.*?)```", self.sections[section], flags=re.DOTALL)[1])

    def take(self, section):
        return ["bash", "-o", "pipefail", "-c", self.filled(self.left[section].pop(0))]

    def run(self, section, count=None):
        """Runs the next commands of a section, or all that are left. Returns what they print."""
        return "".join(run(*self.take(section)) for _ in range(count or len(self.left[section])))
