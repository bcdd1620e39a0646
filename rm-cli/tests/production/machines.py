"""Boots Debian machines in namespaces, for the tests of docs/operations/production.md.

The machines run the real systemd, sshd, apt and etcd package. Only cargo is a stand-in, because the
programs are already built. All changes are in memory.

    root DIRECTORY                               creates the system that all machines start from
    boot WORLD ROOT REPOSITORY PROGRAMS NAME=ADDRESS...
                                                 runs the machines until its input ends
    power-on NAME ADDRESS                        replaces a machine with an empty one
    run NAME SCRIPT                              runs a script as root on a machine

`boot` must be the first process of new PID, mount and network namespaces. The last two commands
must run in those namespaces, from the copy of this file in WORLD.
"""

import os
import shlex
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

SCRIPT = Path(__file__).resolve()
TIMEOUT = 120

INSTALLED = "systemd,systemd-sysv,dbus,openssh-server,sudo,adduser,procps,iproute2,binutils"
AVAILABLE = "etcd-server etcd-client prometheus"

# These units would change the host's kernel, or wait for hardware.
MASKED = """
    getty.target timers.target proc-sys-fs-binfmt_misc.automount systemd-journald-audit.socket
    dev-hugepages.mount sys-fs-fuse-connections.mount sys-kernel-config.mount sys-kernel-debug.mount
    sys-kernel-tracing.mount systemd-binfmt systemd-firstboot systemd-modules-load systemd-networkd
    systemd-networkd.socket systemd-networkd-wait-online systemd-pstore systemd-random-seed
    systemd-remount-fs systemd-sysctl
"""
# A machine must not affect the host's clock, modules, devices or log.
DROPPED_CAPABILITIES = "-sys_boot,-sys_module,-sys_rawio,-sys_time,-syslog,-bpf"

CARGO = """#!/bin/sh
[ "$1" != pkgid ] || echo "rm-cli#${VERSION:-1.0.0}"
"""


def shell(script):
    subprocess.run(["bash", "-ec", script], check=True)


def root(directory):
    """The machines have no other network, so the packages that they install go into a folder."""
    top = shlex.quote(directory)
    shell(f"""
        debootstrap --variant=minbase --include={INSTALLED} trixie {top}
        cd {top}
        echo 'APT::Install-Recommends "false";' >etc/apt/apt.conf.d/tests
        echo force-unsafe-io >etc/dpkg/dpkg.cfg.d/tests
        chroot . sh -ec 'apt-get clean; apt-get update; apt-get --yes -d install {AVAILABLE}'
        mkdir srv/packages
        mv var/cache/apt/archives/*.deb srv/packages
        (cd srv/packages && dpkg-scanpackages . >Packages)
        echo 'deb [trusted=yes] file:/srv/packages ./' >etc/apt/sources.list

        chroot . systemctl --quiet mask {" ".join(MASKED.split())}
        chroot . useradd --create-home --user-group ada
        echo 'ada ALL=NOPASSWD: ALL' >etc/sudoers.d/ada
        echo 'AuthorizedKeysFile /etc/ssh/operator.pub' >etc/ssh/sshd_config.d/tests.conf
        printf '%s\\n' 'StrictHostKeyChecking no' 'UserKnownHostsFile /dev/null' 'LogLevel ERROR' \\
            >etc/ssh/ssh_config.d/tests.conf
        : >etc/machine-id
        echo 'nameserver 127.0.0.1' >etc/resolv.conf
        touch complete
    """)


def boot(world, system, repository, programs, *machines):
    assert os.getpid() == 1, "run this command in new namespaces"
    source = SCRIPT.read_text()
    shell(f"mount -t tmpfs -o mode=755 world {shlex.quote(world)}")
    os.chdir(world)
    Path("machines.py").write_text(source)
    Path("system").symlink_to(system)
    shell("""
        ip link add switch type bridge
        ip link set switch up
        mkdir -p cgroups site/etc/ssh site/root/.ssh site/usr/local/bin
        mount -t cgroup2 none cgroups
        ssh-keygen -q -t ed25519 -N '' -f site/root/.ssh/id_ed25519
        cp site/root/.ssh/id_ed25519.pub site/etc/ssh/operator.pub
    """)
    copy_repository(Path(repository), Path(programs), Path("site/root/repository"))
    Path("site/usr/local/bin/cargo").write_text(CARGO)
    Path("site/usr/local/bin/cargo").chmod(0o755)

    pairs = [machine.split("=") for machine in machines]
    hosts = "".join(f"{address} {name}\n" for name, address in pairs if name != address)
    Path("site/etc/hosts").write_text(f"127.0.0.1 localhost\n{hosts}")

    group = Path("cgroups", Path(world).name.lstrip("."))
    group.mkdir()
    Path("group").symlink_to(group)
    try:
        for name, address in pairs:
            start(name, address)
        for name, _ in pairs:
            wait_for_ssh(name)
        # Reap the machines that other processes stop.
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)
        print("ready", flush=True)
        sys.stdin.read()
    finally:
        remove_group(group)


def copy_repository(repository, programs, copy):
    """Copies the files that packaging/debian/build needs, with programs that are already built."""
    for folder in ["packaging", "docs", "extras/libdlm/include"]:
        shutil.copytree(repository / folder, copy / folder)
    for file in ["README.md", "CHANGELOG.md", "LICENSE-MIT", "LICENSE-APACHE"]:
        shutil.copy(repository / file, copy)
    for page in repository.glob("extras/**/*.md"):
        folder = copy / page.parent.relative_to(repository)
        folder.mkdir(parents=True, exist_ok=True)
        shutil.copy(page, folder)

    built = copy / "target/release"
    built.mkdir(parents=True)
    for name in ["rmd", "rmctl"]:
        shutil.copy(programs / name, built)
    for name in ["libdlm.so", "libdlm_lt.so"]:
        shutil.copy("/bin/true", built / name)


def folder_of(name):
    """Returns a name without colons, which separate the layers of an overlay."""
    return name.replace(":", "-")


def start(name, address):
    """Starts systemd on an empty disk, in namespaces and a control group of its own."""
    folder, port = folder_of(name), f"port{time.monotonic_ns() % 10**10}"
    network = f"{address}/64 nodad" if ":" in address else f"{address}/24"
    # A replacement keeps the hardware address, which its neighbors have cached.
    hardware = f"02:00:00:00:00:{address.replace(':', '.').rpartition('.')[2]:0>2}"
    machine = f"""
        read -r
        hostname {folder.split(".")[0]}
        ip link set lo up
        ip link set eth0 address {hardware} up
        ip address add {network} dev eth0

        mkdir -p {folder}/{{disk,work,root}}
        layers=lowerdir=site:system/,upperdir={folder}/disk,workdir={folder}/work
        mount -t overlay -o $layers disk {folder}/root
        cd {folder}/root
        hostname >etc/hostname
        mount -t proc proc proc
        mount --bind -o ro proc/sys proc/sys
        mount -t sysfs -o ro sysfs sys
        mount -t cgroup2 none sys/fs/cgroup
        for memory in dev run; do mount -t tmpfs -o mode=755 $memory $memory; done
        cp -a /dev/{{full,null,random,tty,urandom,zero}} dev
        mkdir dev/pts dev/shm host
        mount -t devpts -o newinstance,ptmxmode=666 pts dev/pts
        ln -s pts/ptmx dev/ptmx
        cat /proc/sys/kernel/random/uuid >run/boot-id
        mount --bind run/boot-id proc/sys/kernel/random/boot_id

        pivot_root . host
        umount --lazy /host
        mount --make-rshared /
        exec env -i container=test setpriv --bounding-set {DROPPED_CAPABILITIES} /sbin/init
    """
    join = f'mkdir group/{folder}; echo $$ >group/{folder}/cgroup.procs; exec "$@"'
    namespaces = ["--net", "--mount", "--uts", "--ipc", "--pid", "--cgroup", "--fork"]
    parent = subprocess.Popen(
        ["sh", "-ec", join, "sh", "unshare", *namespaces, "bash", "-ec", machine],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )

    def first_process():
        command = ["pgrep", "--parent", str(parent.pid), "--exact", "bash"]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()

    pid = until(f"{name} has its namespaces", first_process)
    Path(f"{folder}.pid").write_text(f"{pid} {port}")
    shell(f"ip link add {port} type veth peer name eth0 netns {pid}")
    shell(f"ip link set {port} master switch up")
    parent.stdin.write(b"\n")
    parent.stdin.close()


def wait_for_ssh(name):
    pid, _ = Path(f"{folder_of(name)}.pid").read_text().split()

    def is_up():
        has_own_root = Path(f"/proc/{pid}/root/run/boot-id").exists()
        command = enter(name, "systemctl --quiet is-active ssh 2>/dev/null")
        return has_own_root and subprocess.run(command, check=False).returncode == 0

    until(f"{name} has booted", is_up)


def until(what, condition):
    deadline = time.monotonic() + TIMEOUT
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.1)
    return result


def remove_group(group):
    """Kills the processes of a control group, and removes the group with its children."""
    (group / "cgroup.kill").write_text("1")
    until("the machine is off", lambda: "populated 0" in (group / "cgroup.events").read_text())
    for folder, _, _ in os.walk(group, topdown=False):
        os.rmdir(folder)


def power_on(name, address):
    os.chdir(SCRIPT.parent)
    folder = folder_of(name)
    _, port = Path(f"{folder}.pid").read_text().split()
    shell(f"ip link delete {port}")
    remove_group(Path("group", folder))
    shutil.rmtree(folder)

    start(name, address)
    wait_for_ssh(name)


def enter(name, script):
    pid, _ = Path(f"{folder_of(name)}.pid").read_text().split()
    namespaces = ["--mount", "--uts", "--ipc", "--net", "--pid", "--root", "--wd"]
    path = "/usr/local/bin:/usr/sbin:/usr/bin"
    variables = ["HOME=/root", f"PATH={path}", "DPKG_DEB_COMPRESSOR_TYPE=none"]
    command = ["env", "-i", *variables, "bash", "-c", script]
    return ["nsenter", f"--target={pid}", *namespaces, *command]


def run(name, script):
    os.chdir(SCRIPT.parent)
    os.execvp("nsenter", enter(name, script))


if __name__ == "__main__":
    {"root": root, "boot": boot, "power-on": power_on, "run": run}[sys.argv[1]](*sys.argv[2:])
