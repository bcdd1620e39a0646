"""Simulates empty Debian machines, for the test of docs/operations/production.md.

`machines.py boot WORLD REPOSITORY PROGRAMS NAME=ADDRESS...` must be the first process of new PID,
mount and network namespaces. It gives each machine its own network, host name and /run, and
overlays on /etc, /usr and /var. All changes are in memory, and end with this process.

The other commands stand in for programs that need a real machine: ssh, sudo, apt-get, systemctl and
cargo. The package, its units, dpkg, the users and all servers are real.
"""

import contextlib
import grp
import os
import pwd
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

SCRIPT = Path(__file__).resolve()
WORLD = SCRIPT.parent
UNITS = Path("/usr/lib/systemd/system")
TIMEOUT = 90

# The settings of the units in Debian's packages that affect this test.
DEBIAN_UNITS = {
    "etcd": """Environment=ETCD_DATA_DIR=/var/lib/etcd/default
EnvironmentFile=-/etc/default/etcd
Type=notify
User=etcd
ExecStart=/usr/bin/etcd""",
    "prometheus": """User=prometheus
ExecStart=/usr/bin/prometheus --config.file=/etc/prometheus/prometheus.yml \
--storage.tsdb.path=/var/lib/prometheus/test""",
}


def shell(script):
    subprocess.run(["sh", "-ec", script], check=True)


def boot(world, repository, programs, *machines):
    assert os.getpid() == 1, "run this command in new namespaces"
    source = SCRIPT.read_text()
    shell(f"mount -t tmpfs -o mode=755 world {shlex.quote(world)}")
    os.chdir(world)
    shell("mkdir bin debian logs; ip link add switch type bridge; ip link set switch up")
    Path("machines.py").write_text(source)
    for name in COMMANDS:
        command = shlex.join([sys.executable, "-IS", f"{world}/machines.py", name])
        Path("bin", name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        Path("bin", name).chmod(0o755)
    etcd = Path(shutil.which(os.environ.get("RM_ETCD", "etcd")))
    for program in [
        etcd,
        etcd.with_name("etcdctl"),
        *map(shutil.which, ["prometheus", "promtool"]),
    ]:
        shutil.copy(program, "debian")
    copy_repository(Path(repository), Path(programs))
    pairs = [machine.split("=") for machine in machines]
    hosts = "".join(f"{address} {name}\n" for name, address in pairs if name != address)
    Path("hosts").write_text(f"127.0.0.1 localhost\n{hosts}")
    for name, address in pairs:
        subprocess.run(["bin/power-on", name, address], check=True)
    # Reap the services that exit.
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    print("ready", flush=True)
    sys.stdin.read()


def copy_repository(repository, programs):
    """Copies the files that packaging/debian/build needs, with programs that are already built."""
    for folder in ["packaging", "docs", "rm-libdlm/include"]:
        shutil.copytree(repository / folder, Path("repository", folder))
    for file in ["README.md", "CHANGELOG.md", "LICENSE-MIT", "LICENSE-APACHE"]:
        shutil.copy(repository / file, "repository")
    built = Path("repository/target/release")
    built.mkdir(parents=True)
    for name in ["rmd", "rmctl"]:
        shutil.copy(programs / name, built)
    for name in ["libdlm.so", "libdlm_lt.so"]:
        shutil.copy("/bin/true", built / name)


def power_on(name, address):
    """Starts an empty machine. If a machine has this name, destroys it first."""
    record = WORLD / f"{name}.pid"
    if record.exists():
        destroy(record.read_text())
    holder = subprocess.Popen(
        ["unshare", "--net", "--mount", "--uts", "sh", "-c", "echo; exec sleep infinity"],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
    )
    assert holder.stdout.readline(), "cannot create namespaces"
    pid = holder.pid
    record.write_text(str(pid))
    shell(f"ip link add port{pid} type veth peer name eth0 netns {pid}")
    shell(f"ip link set port{pid} master switch up")
    network = f"{address}/64 nodad" if ":" in address else f"{address}/24"
    disk = WORLD / f"disk{pid}"
    script = f"""
        for top in etc usr var; do
            mkdir -p {disk}/$top {disk}/$top.work
            layers=lowerdir=/$top,upperdir={disk}/$top,workdir={disk}/$top.work
            mount -t overlay -o $layers disk /$top
        done
        mount -t tmpfs -o mode=755 run /run
        mkdir -p /run/systemd/system /run/units {disk}/home
        rm -rf /etc/rm /etc/credstore /etc/default/rmd* /etc/default/etcd
        rm -rf /var/lib/etcd /var/lib/rmd*
        rm -f /usr/bin/rmd /usr/bin/rmctl /usr/bin/etcd /usr/bin/etcdctl
        cp {WORLD}/hosts /etc/hosts
        hostname {name.replace(":", "-").split(".")[0]}
        ip link set lo up
        ip address add {network} dev eth0
        ip link set eth0 up
    """
    subprocess.run([*enter(pid), "sh", "-ec", script], check=True)


def destroy(pid):
    """Kills the processes of a machine. Only those of the simulation are visible here."""
    network = os.readlink(f"/proc/{pid}/ns/net")
    shell(f"ip link delete port{pid}")
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if os.readlink(process / "ns/net") == network:
                os.kill(int(process.name), signal.SIGKILL)


def enter(pid):
    return ["nsenter", f"--target={pid}", "--mount", "--net", "--uts"]


def ssh(destination, *arguments):
    pid = (WORLD / f"{destination.partition('@')[2]}.pid").read_text()
    environment = {
        "PATH": f"{WORLD}/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        "HOME": f"{WORLD}/disk{pid}/home",
        "TMPDIR": f"{WORLD}/disk{pid}",
        "DPKG_DEB_COMPRESSOR_TYPE": "none",
    }
    os.execvpe("nsenter", [*enter(pid), "bash", "-c", "cd; " + " ".join(arguments)], environment)


def sudo(*arguments):
    arguments = arguments[1:] if arguments[0] == "-n" else arguments
    os.execvp(arguments[0], arguments)


def cargo(command, *_):
    if command == "pkgid":
        print("rm-cli#1.0.0")


def apt_get(*arguments):
    packages = [word for word in arguments if not word.startswith("-") and "::" not in word]
    for package in packages[1:]:
        if package.endswith(".deb"):
            flags = "--no-triggers --force-unsafe-io --force-confold --skip-same-version"
            shell(f"dpkg {flags} --install {shlex.quote(package)}")
        elif package == "etcd-client":
            shutil.copy(WORLD / "debian/etcdctl", "/usr/bin")
        else:
            install_service({"etcd-server": "etcd", "prometheus": "prometheus"}[package])


def install_service(name):
    """Installs and starts a service with its default settings, as Debian's package does."""
    shutil.copy(WORLD / "debian" / name, "/usr/bin")
    add_user(name)
    shell(f"install -d -m 700 -o {name} /var/lib/{name}")
    if name == "prometheus":
        shell("mkdir -p /etc/prometheus; : > /etc/prometheus/prometheus.yml")
    (UNITS / f"{name}.service").write_text(DEBIAN_UNITS[name])
    Service(name).start(block=True)


def add_user(name):
    shell(f"getent passwd {name} >/dev/null || useradd --system --no-user-group {name}")


class Service:
    """A systemd service, without supervision or sandboxing."""

    def __init__(self, name):
        self.name = name.removesuffix(".service")
        self.lines = (UNITS / f"{self.name}.service").read_text().splitlines()
        self.record = Path("/run/units", self.name)

    def values(self, key):
        return [line.partition("=")[2] for line in self.lines if line.startswith(f"{key}=")]

    def is_active(self):
        return self.record.exists() and Path("/proc", self.record.read_text()).exists()

    def send(self, number):
        os.kill(int(self.record.read_text()), number)

    def stop(self):
        if self.is_active():
            self.send(signal.SIGTERM)
        deadline = time.monotonic() + TIMEOUT
        while self.is_active():
            assert time.monotonic() < deadline, f"{self.name} does not stop"
            time.sleep(0.05)

    def environment(self):
        lines = self.values("Environment")
        for file in self.values("EnvironmentFile"):
            if not file.startswith("-") or Path(file[1:]).exists():
                lines += Path(file.removeprefix("-")).read_text().splitlines()
        return dict(line.split("=", 1) for line in lines if line and not line.startswith("#"))

    def create_files(self, user, group):
        """Creates the unit's directories and credentials. Returns the variables that name them."""
        variables = {}
        for kind, parent in [("State", "/var/lib"), ("Runtime", "/run")]:
            for name in self.values(f"{kind}Directory"):
                (mode,) = self.values(f"{kind}DirectoryMode")
                shell(f"install -d -m {mode} -o {user} -g {group} {parent}/{name}")
                variables[f"{kind.upper()}_DIRECTORY"] = f"{parent}/{name}"
        for name in self.values("LoadCredential"):
            if Path("/etc/credstore", name).exists():
                copy = f"/run/credentials/{self.name}.service/{name}"
                shell(f"install -D -m 400 -o {user} /etc/credstore/{name} {copy}")
        return variables

    def start(self, block):
        if self.is_active():
            return
        (name,) = self.values("User")
        if self.values("DynamicUser"):
            add_user(name)
        user = pwd.getpwnam(name)
        group = user.pw_gid
        for name in self.values("Group"):
            with contextlib.suppress(KeyError):
                group = grp.getgrnam(name).gr_gid
        environment = self.environment() | self.create_files(user.pw_uid, group)
        notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        notifications.bind(f"\0notify{os.getpid()}")
        notifications.settimeout(TIMEOUT)
        environment["NOTIFY_SOCKET"] = f"@notify{os.getpid()}"
        (command,) = self.values("ExecStart")
        with (WORLD / "logs" / f"{socket.gethostname()}-{self.name}").open("a") as log:
            process = subprocess.Popen(
                [word for word in command.split() if not word.startswith("$")],
                env=environment,
                user=user.pw_uid,
                group=group,
                extra_groups=[],
                cwd="/",
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.record.write_text(str(process.pid))
        if block and self.values("Type") == ["notify"]:
            while b"READY=1" not in notifications.recv(4096):
                pass


def systemctl(*arguments):
    action, *names = [word for word in arguments if not word.startswith("--")]
    block = "--no-block" not in arguments
    for service in map(Service, names):
        if action == "is-active":
            sys.exit(0 if service.is_active() else 3)
        elif action == "reload":
            service.send(signal.SIGHUP)
        elif action == "start":
            service.start(block)
        elif action == "restart":
            service.stop()
            service.start(block)
        else:
            assert action == "enable", action


COMMANDS = {
    "apt-get": apt_get,
    "boot": boot,
    "cargo": cargo,
    "power-on": power_on,
    "ssh": ssh,
    "sudo": sudo,
    "systemctl": systemctl,
}

if __name__ == "__main__":
    COMMANDS[sys.argv[1]](*sys.argv[2:])
