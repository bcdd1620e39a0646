"""Runs the commands of the manual's page on Kubernetes."""

import re
import shlex

from control_plane import ROOT, run

TEXT = (ROOT / "docs/operations/kubernetes.md").read_text()


def block(heading, language):
    """Returns the first code block in this language after the heading."""
    return re.search(rf"^#+ {heading}\n.*?^```{language}\n(.*?)^```", TEXT, re.M | re.S)[1]


def commands(heading):
    return block(heading, "sh").splitlines()


class Shell:
    """An operator's shell, in a folder that stands for the repository's root."""

    def __init__(self, kubelet, folder):
        self.kubelet, self.folder = kubelet, folder
        (folder / "packaging").symlink_to(ROOT / "packaging")

    def words(self, line):
        match shlex.split(line, comments=True):
            case ["kubectl", "exec", pod, "--", *words]:
                return self.kubelet.pod(pod).command(*words)
            case ["kubectl", "exec", pod, "-c", container, "--", *words]:
                return self.kubelet.pod(pod).command(*words, container=container)
            case words:
                return words

    def run(self, line):
        return run(*self.words(line), cwd=self.folder)

    def follow(self, heading):
        return [self.run(line) for line in commands(heading)]
