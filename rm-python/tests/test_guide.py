"""The example program and every program in the Python and shell guides."""

import os
import re
import shutil
import sys
from pathlib import Path

import pytest

import rmlock
from processes import finish, python, running

PACKAGE = Path(__file__).parent.parent
GUIDES = PACKAGE.parent / "docs/guides"
GUIDE = (GUIDES / "python.md").read_text() + (GUIDES / "shell.md").read_text()


def blocks(language):
    found = re.findall(rf"^```{language}\n(.*?)^```", GUIDE, re.DOTALL | re.MULTILINE)
    assert found
    return found


@pytest.mark.parametrize("code", blocks("python"), ids=range(len(blocks("python"))))
def test_python_program(address, code):
    with python(code.replace("127.0.0.1:7600", address)) as child:
        if "input(" in code:
            child.stdin.write("\n")
        finish(child)


def test_snapshot_is_deleted_after_parallel_creates(address):
    with running(sys.executable, PACKAGE / "examples/snapshot.py", address) as example:
        events = [line.split()[0] for line in finish(example).splitlines()]
    assert events == ["creating"] * 4 + ["created"] * 4 + ["deleted"]


@pytest.mark.parametrize(
    ("language", "program", "file"), [("js", "node", "hold.mjs"), ("perl", "perl", "hold.pl")]
)
@pytest.mark.parametrize("is_free", [True, False])
def test_recipe_works_only_under_the_lock(tmp_path, address, language, program, file, is_free):
    if not shutil.which(program) and "CI" not in os.environ:
        pytest.skip(f"{program} is not installed")
    [code] = blocks(language)
    (tmp_path / file).write_text(code if is_free else code.replace("--wait=30", "--nonblock"))
    environment = {**os.environ, "RM_ENDPOINTS": address}
    with rmlock.Client(address) as client, client.rw_lock("snapshots/42").write() as guard:
        if is_free:
            guard.release()
        with running(program, tmp_path / file, env=environment) as recipe:
            tokens = re.findall(r"token (\d+)", recipe.stdout.read())
            assert (recipe.wait() == 0) == is_free
    assert [int(token) > guard.fence for token in tokens] == [True] * is_free
