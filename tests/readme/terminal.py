"""An interactive shell on a pseudo-terminal, and what it started. Never judges what a command prints."""

import fcntl
import os
import pty
import re
import select
import shutil
import signal
import struct
import termios
import time
from pathlib import Path

SHELLS = {"bash": ["--norc", "--noprofile", "-i"], "dash": ["-i"], "zsh": ["-f", "+o", "promptsp", "-i"]}
ESCAPES = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\x07]*\x07|\x1b[=>]|[\r\x07\x08]")
# Each prompt shows how the command before it ended.
STATUS = re.compile(r"<(\d+)> ")


class Wrong(Exception):
    """What a new user would stumble over."""


class Terminal:
    """Ends with all that it started."""

    def __init__(self, shell, directory, environment):
        if not shutil.which(shell):
            raise FileNotFoundError(f"{shell} is not installed")
        prompt = "<%?> " if shell == "zsh" else "<$?> "
        environment = os.environ | environment | {"PS1": prompt, "PS2": "", "TERM": "xterm", "HISTFILE": "/dev/null"}
        self.pastes = 0
        self.shell, self.terminal = pty.fork()
        if self.shell == 0:
            os.chdir(directory)
            os.execvpe(shell, [shell, *SHELLS[shell]], environment)
        # So wide that no line is broken.
        fcntl.ioctl(self.terminal, termios.TIOCSWINSZ, struct.pack("HHHH", 50, 250, 0, 0))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for stop in (signal.SIGTERM, signal.SIGKILL):
            for pid in self._session():
                os.kill(pid, stop)
            ended = time.monotonic() + 10
            while self._session() and time.monotonic() < ended:
                time.sleep(0.1)
        os.close(self.terminal)
        os.kill(self.shell, signal.SIGKILL)
        os.waitpid(self.shell, 0)

    def paste(self, text, seconds):
        """Gives the shell all of it at once, and answers what came until its last command had ended."""
        self.pastes += 1
        # The line that is typed does not look like the one that is printed.
        mark = f"echo $((41 + 1))-{self.pastes}\n"
        os.write(self.terminal, (text + mark).encode())
        until, output = time.monotonic() + seconds, ""
        end = re.compile(rf"^(?:<\d+> )*42-{self.pastes}\n(?:.*\n)*?.*{STATUS.pattern}", re.M)
        while not end.search(output):
            if not select.select([self.terminal], [], [], max(0, until - time.monotonic()))[0]:
                raise Wrong(f"does not end in {seconds} s:\n{text}\n--- what came:\n{output}")
            output = ESCAPES.sub("", output + os.read(self.terminal, 65536).decode(errors="replace"))
        if set(STATUS.findall(output)) != {"0"}:
            raise Wrong(f"a command fails:\n{text}\n--- what came:\n{output}")
        return STATUS.sub("", output)  # dash has its prompts before what a command prints

    def others(self):
        """Names of the processes that the shell has started and that still run."""
        return [Path(f"/proc/{pid}/comm").read_text().strip() for pid in self._session()]

    def _session(self):
        """The processes of this terminal, but for the shell."""
        found = []
        for stat in Path("/proc").glob("[0-9]*/stat"):
            try:
                state, _, _, session = stat.read_text().rpartition(") ")[2].split()[:4]
            except OSError:
                continue  # it has just ended
            if int(session) == self.shell and state != "Z":
                found.append(int(stat.parent.name))
        return [pid for pid in found if pid != self.shell]
