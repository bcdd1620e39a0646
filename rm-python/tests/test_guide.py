"""The example program and every program in the guides that use Python."""

import re
import sys
from pathlib import Path

import pytest

from processes import finish, python, running

PACKAGE = Path(__file__).parent.parent
GUIDES = PACKAGE.parent / "docs/guides"
GUIDE = "".join((GUIDES / page).read_text() for page in ["python.md", "recipes.md", "roles.md"])


def blocks(language):
    found = re.findall(rf"^```{language}\n(.*?)^```", GUIDE, re.DOTALL | re.MULTILINE)
    assert found
    return found


@pytest.mark.parametrize("code", blocks("python"), ids=range(len(blocks("python"))))
def test_python_program(
    bare: Path, address: str, code: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RM_ENDPOINTS", address)
    # Only the environment of the tests has tooz.
    interpreter = sys.executable if "from tooz" in code else bare
    with python(code.replace("127.0.0.1:7600", address), interpreter=interpreter) as child:
        if "input(" in code:
            child.stdin.write("\n")
        finish(child)


def test_snapshot_is_deleted_after_parallel_creates(bare: Path, address: str) -> None:
    with running(bare, PACKAGE / "examples/snapshot.py", address) as example:
        events = [line.split()[0] for line in finish(example).splitlines()]
    assert events == ["creating"] * 4 + ["created"] * 4 + ["deleted"]
