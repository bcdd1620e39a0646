"""The pod network and the cluster's DNS. The tests' own network namespace is the router."""

import itertools
import os
import socket
import struct
import subprocess
import threading
import time
from pathlib import Path

from control_plane import run

ROUTER = "10.0.0.1"


def ip(*commands, prefix=()):
    run(*prefix, "ip", "-batch", "-", input="\n".join(commands) + "\n")


def set_up_router():
    assert os.getpid() == 1, "run packaging/helm/check, which isolates the tests"
    # Packets for an old address are dropped without an answer, as after the loss of a node.
    ip("link set lo up", f"address add {ROUTER}/32 dev lo", "route add blackhole 10.0.0.0/8")
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")


class Sandbox:
    """A pod's network namespace. Each has an address that no other pod has had."""

    numbers = itertools.count(1)

    def __init__(self):
        number = next(self.numbers)
        self.address, self.link = f"10.1.0.{number}", f"pod{number}"
        command = ["unshare", "--net", "sh", "-c", "echo; exec sleep infinity"]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE)
        with self.process.stdout as started:
            started.readline()
        self.enter = ["nsenter", f"--net=/proc/{self.process.pid}/ns/net"]
        ip(
            f"link add {self.link} type veth peer name eth0 netns {self.process.pid}",
            f"address add {ROUTER}/32 dev {self.link}",
            f"link set {self.link} up",
            f"route add {self.address} dev {self.link}",
        )
        ip(
            *("link set lo up", "link set eth0 up", f"address add {self.address}/32 dev eth0"),
            f"route add default via {ROUTER} dev eth0 onlink",
            prefix=self.enter,
        )

    def serve(self, cluster_ip):
        """Routes a Service's address to this pod."""
        ip(f"address replace {cluster_ip}/32 dev lo", prefix=self.enter)
        ip(f"route replace {cluster_ip} via {self.address} dev {self.link} onlink")

    def close(self):
        if self.process.poll() is None:
            ip(f"link delete {self.link}")
            self.process.kill()
            self.process.wait()


class Dns:
    """A name server whose changes appear after `cache_seconds`, as they would through a cache."""

    def __init__(self):
        self.cache_seconds, self.versions = 1, [(0, {})]
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind((ROUTER, 53))
        threading.Thread(target=self.serve, daemon=True).start()

    def publish(self, records):
        if records != self.versions[-1][1]:
            self.versions.append((time.monotonic() + self.cache_seconds, records))

    def resolve(self, name):
        now = time.monotonic()
        return next(it for since, it in reversed(self.versions) if since <= now).get(name, [])

    def serve(self):
        while True:
            query, client = self.socket.recvfrom(512)
            labels, at = [], 12
            while length := query[at]:
                labels.append(query[at + 1 : at + 1 + length].decode())
                at += 1 + length
            addresses = self.resolve(".".join(labels))
            flags = 0x8580 if addresses else 0x8583  # an answer, or NXDOMAIN
            answers = addresses if query[at + 1 : at + 3] == b"\0\1" else []  # only type A
            reply = query[:2] + struct.pack("!5H", flags, 1, len(answers), 0, 0)
            reply += query[12 : at + 5]
            for address in answers:
                reply += struct.pack("!3HIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address)
            self.socket.sendto(reply, client)
