"""A new project installs each client from its package, and keeps a lock through a restart."""

import os
import subprocess

import pytest

import rmlock
from conftest import HERE
from processes import finish, is_granted, running

GO_MODULE = (HERE.parent / "go/go.mod").read_text().split()[1]

GO = f"""package main
import ("context"; "fmt"; rmlock "{GO_MODULE}")
func main() {{
	hold, err := new(rmlock.Client).Acquire(context.Background(), "a", rmlock.Options{{}})
	if err != nil {{ panic(err) }}
	fmt.Println("held")
	fmt.Scanln()
	if err := hold.Release(); err != nil {{ panic(err) }}
}}"""

JAVA = """package app;
import rmlock.RmLock;
public class Main {
  public static void main(String[] arguments) throws Exception {
    try (RmLock lock = new RmLock.Client().acquire("a")) {
      System.out.println("held");
      System.in.read();
    }
  }
}"""

TYPESCRIPT = """import { Client, type Hold } from "rmlock";
declare const process: { stdin: AsyncIterable<unknown> };
const client = new Client();
const fence: bigint = await client.withLock("a", { timeoutMs: 5000 }, (hold: Hold) => hold.fence);
await using hold = await client.acquire("a");
console.log(hold.fence > fence ? "held" : "stale");
for await (const _ of process.stdin);
// @ts-expect-error
export const misspelled = () => client.acquire("a", { timeout: 1 });"""

COMMONJS = """import { Client } from "rmlock";
export async function count(): Promise<number> {
  const client = new Client();
  const units = await client.withLock({ semaphore: "a", capacity: 2 }, (hold) => hold.fence > 0n);
  return client.withLock({ write: ["a", "b"] }, (hold) => Number(units) + hold.fences.size);
}"""

JEST = """test("locks", async () => expect(await require("./service.js").count()).toBe(3));"""


def call(*command, **options):
    subprocess.run(command, check=True, **options)


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    folder = tmp_path_factory.mktemp("packages")
    call(HERE.parent / "package", folder)
    return folder


def install_go(packages, project):
    (project / "main.go").write_text(GO)
    variables = {
        "GOPROXY": (packages / "go").as_uri(),
        "GOSUMDB": "off",
        "GOMODCACHE": str(project / ".modules"),
        "GOFLAGS": "-modcacherw -buildvcs=false",
    }
    for command in ("mod", "init", "app"), ("get", GO_MODULE), ("build",):
        call("go", *command, cwd=project, env=os.environ | variables)
    return [project / "app"]


def install_java(packages, project):
    (project / "Main.java").write_text(JAVA)
    [jar] = packages.glob("*.jar")
    call("javac", "-cp", jar, "-d", project, project / "Main.java")
    return ["java", "-cp", f"{jar}:{project}", "app.Main"]


def install_node(packages, project):
    (project / "main.mts").write_text(TYPESCRIPT)
    (project / "package.json").write_text("{}")
    call("npm", "install", "--silent", *packages.glob("*.tgz"), "typescript@5.6.3", cwd=project)
    flags = "--strict", "--target", "es2022", "--module", "nodenext"
    call(project / "node_modules/.bin/tsc", *flags, "main.mts", cwd=project)
    return ["node", project / "main.mjs"]


@pytest.mark.parametrize("lease", ["15s"])
@pytest.mark.parametrize("install", [install_go, install_java, install_node])
def test_installed_client_keeps_its_lock(deployment, packages, tmp_path, install):
    variables = os.environ | {"RM_LOCK_API": deployment.apis[1]}
    with (
        running(*install(packages, tmp_path), env=variables) as program,
        rmlock.Client(deployment.server) as client,
    ):
        assert program.stdout.readline() == "held\n"
        deployment.stop("agent-1")
        deployment.start("agent-1")
        assert not is_granted(client.rw_lock("a").write, timeout=1)
        finish(program)
        assert is_granted(client.rw_lock("a").write, timeout=1)


def test_commonjs_project_compiles_and_passes_under_jest(deployment, packages, tmp_path):
    files = {"package.json": "{}", "service.ts": COMMONJS, "service.test.js": JEST}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    options = {"cwd": tmp_path, "env": os.environ | {"RM_LOCK_API": deployment.apis[0]}}

    tools = "typescript@5.6.3", "jest@29.7.0"
    call("npm", "install", "--silent", *packages.glob("*.tgz"), *tools, **options)
    flags = "--strict", "--target", "es2022", "--module", "node16"
    call("node_modules/.bin/tsc", *flags, "--skipLibCheck", "service.ts", **options)
    call("node_modules/.bin/jest", **options)
