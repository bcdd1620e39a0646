"""Runs the API server's pods as processes, in place of the scheduler, kubelet and kube-proxy.

Each container is process 1 in a read-only root without a shell, with the user, variables, mounts
and probes of its spec. Only the startup delay differs: it ends when the test's DNS is current.
"""

import base64
import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
from pathlib import Path

from control_plane import ROOT, run, until
from network import ROUTER, Dns, Sandbox


def spawn(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def image(name):
    """Returns an image's programs, environment and user."""
    if "etcd" in name:
        return ["etcd", "etcdctl"], {}, 0
    text = (ROOT / "packaging/Containerfile").read_text()
    variables = dict(it.split("=") for it in re.search("^ENV (.*)", text, re.M)[1].split())
    return ["rmd", "rmctl", "echo", "sleep"], variables, re.search("^USER (.*)", text, re.M)[1]


def project(folder, files, mode):
    """Replaces a volume's files as the kubelet does, by renaming one symbolic link."""
    version, link = Path(tempfile.mkdtemp(prefix="..", dir=folder)), folder / "..data"
    for name, content in files.items():
        (version / name).write_bytes(content)
        (version / name).chmod(mode)
    old = link.resolve() if link.exists() else None
    (folder / "..data_tmp").symlink_to(version.name)
    (folder / "..data_tmp").rename(link)
    for name in files:
        if not (folder / name).is_symlink():
            (folder / name).symlink_to(f"..data/{name}")
    if old:
        shutil.rmtree(old)


class Container:
    def __init__(self, pod, spec):
        self.pod, self.spec, self.name = pod, spec, spec["name"]
        self.log = pod.folder / f"{self.name}.log"
        self.pid, self.thread, self.exit_codes = None, None, []
        self.is_started = self.is_ready = False
        self.stopping = threading.Event()

    def environment(self):
        variables = image(self.spec["image"])[1] | {"PATH": "/usr/bin"}
        for entry in self.spec.get("env", []):
            match entry:
                case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}:
                    value = self.pod.name
                case {"valueFrom": {"configMapKeyRef": {"name": name, "key": key}}}:
                    value = self.pod.get("configmaps", name)["data"][key]
                case {"valueFrom": _}:
                    raise NotImplementedError(entry)
                case _:
                    value = expand(entry.get("value", ""), variables)
            variables[entry["name"]] = value
        return variables

    def command(self, *words, flags=()):
        """Returns the command line that runs a program in this container."""
        programs, _, user = image(self.spec["image"])
        security = self.pod.spec["securityContext"] | self.spec["securityContext"]
        line = [*self.pod.sandbox.enter, "bwrap", *flags, "--unshare-user", "--cap-drop", "ALL"]
        line += ["--uid", str(security.get("runAsUser", user)), "--unshare-pid", "--as-pid-1"]
        line += ["--unshare-uts", "--hostname", self.pod.name, "--proc", "/proc", "--dev", "/dev"]
        line += ["--ro-bind", "/lib", "/lib", "--ro-bind-try", "/lib64", "/lib64"]
        line += ["--die-with-parent", "--clearenv"]
        for program in programs:
            line += ["--ro-bind", shutil.which(program), f"/usr/bin/{program}"]
        for file in ("hosts", "resolv.conf"):
            line += ["--ro-bind", self.pod.folder / file, f"/etc/{file}"]
        for mount in self.spec.get("volumeMounts", []):
            if source := self.pod.volumes.get(mount["name"]):
                bind = "--ro-bind" if mount.get("readOnly") else "--bind"
                line += [bind, source, mount["mountPath"]]
        for name, value in self.environment().items():
            line += ["--setenv", name, value]
        return [*line, "--remount-ro", "/", "--", *words]

    def start(self):
        self.thread = spawn(self.supervise)

    def supervise(self):
        while True:
            variables = self.environment()
            words = [
                expand(it, variables) for it in self.spec["command"] + self.spec.get("args", [])
            ]
            reader, writer = os.pipe()
            command = self.command(*words, flags=["--info-fd", str(writer)])
            with self.log.open("a") as log:
                streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
                process = subprocess.Popen(command, pass_fds=[writer], **streams)
            os.close(writer)
            with open(reader) as info:
                self.pid = json.load(info)["child-pid"]
            self.watch(process)
            self.is_started = self.is_ready = False
            self.exit_codes.append(process.returncode)
            if self.stopping.wait(1):
                return

    def watch(self, process):
        """Runs the probes until the process exits, and ends the process when the pod stops."""
        since, due, failures = time.monotonic(), {}, {}
        self.is_started = "startupProbe" not in self.spec
        while process.poll() is None and not self.stopping.wait(0.05):
            self.is_ready |= self.is_started and "readinessProbe" not in self.spec
            kinds = ["livenessProbe", "readinessProbe"] if self.is_started else ["startupProbe"]
            for kind in kinds & self.spec.keys():
                probe = self.spec[kind]
                delay = min(probe.get("initialDelaySeconds", 0), self.pod.dns.cache_seconds + 1)
                if time.monotonic() < due.get(kind, since + delay):
                    continue
                due[kind] = time.monotonic() + probe["periodSeconds"]
                failures[kind] = 0 if self.passes(probe) else failures.get(kind, 0) + 1
                if failures[kind] == 0:
                    self.is_started = True
                    self.is_ready |= kind == "readinessProbe"
                elif failures[kind] >= probe["failureThreshold"] and kind == "readinessProbe":
                    self.is_ready = False
                elif failures[kind] >= probe["failureThreshold"]:
                    self.signal(signal.SIGKILL)
        if process.poll() is None:
            self.signal(signal.SIGTERM)
            try:
                process.wait(self.pod.deadline - time.monotonic())
            except subprocess.TimeoutExpired:
                self.signal(signal.SIGKILL)
                process.wait()

    def passes(self, probe):
        timeout = probe["timeoutSeconds"]
        if "exec" in probe:
            command = self.command(*probe["exec"]["command"])
            return subprocess.run(command, capture_output=True, check=False).returncode == 0
        action = probe.get("httpGet") or probe["tcpSocket"]
        port = self.pod.port(action["port"])
        try:
            if "tcpSocket" in probe:
                socket.create_connection((self.pod.sandbox.address, port), timeout).close()
                return True
            return self.pod.http_get(port, action["path"], timeout)[0] == 200
        except (OSError, http.client.HTTPException):
            return False

    def signal(self, number):
        if self.pid:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)


def expand(text, variables):
    return re.sub(r"\$\((\w+)\)", lambda it: variables.get(it[1], it[0]), text)


class Pod:
    def __init__(self, kubelet, manifest):
        metadata, self.spec = manifest["metadata"], manifest["spec"]
        self.api, self.dns, self.claims = kubelet.api, kubelet.dns, kubelet.claims
        self.name, self.namespace, self.uid = (metadata[it] for it in ("name", "namespace", "uid"))
        self.path = f"/api/v1/namespaces/{self.namespace}/pods/{self.name}"
        self.sandbox, self.volumes, self.cluster_ips = Sandbox(), {}, set()
        self.folder = kubelet.folder / f"{self.name}-{self.sandbox.address}"
        self.folder.mkdir()
        specs = self.spec.get("initContainers", [])
        assert all(it["restartPolicy"] == "Always" for it in specs), "only sidecars are supported"
        self.containers = {
            it["name"]: Container(self, it) for it in specs + self.spec["containers"]
        }
        self.deleted, self.deadline = threading.Event(), 0
        self.is_reported_ready = None

        hostname = f"{self.name}.{self.spec.get('subdomain')}.{self.namespace}.svc.cluster.local"
        hosts = f"127.0.0.1 localhost\n{self.sandbox.address} {hostname} {self.name}\n"
        (self.folder / "hosts").write_text(hosts)
        search = f"{self.namespace}.svc.cluster.local svc.cluster.local cluster.local"
        resolver = f"nameserver {ROUTER}\nsearch {search}\noptions ndots:5\n"
        (self.folder / "resolv.conf").write_text(resolver)
        self.sync_volumes()
        spawn(self.run)

    def get(self, kind, name):
        return self.api.get(f"/api/v1/namespaces/{self.namespace}/{kind}/{name}")

    def sync_volumes(self):
        for volume in self.spec["volumes"]:
            folder, files = self.folder / volume["name"], None
            match volume:
                case {"persistentVolumeClaim": {"claimName": name}}:
                    claim = self.get("persistentvolumeclaims", name)
                    folder = self.claims / claim["metadata"]["uid"]
                case {"secret": {"secretName": name, "defaultMode": mode}}:
                    data = self.get("secrets", name)["data"]
                    files = {key: base64.b64decode(value) for key, value in data.items()}
                case {"configMap": {"name": name, "defaultMode": mode}}:
                    data = self.get("configmaps", name)["data"]
                    files = {key: value.encode() for key, value in data.items()}
            folder.mkdir(exist_ok=True)
            if files:
                project(folder, files, mode)
            self.volumes[volume["name"]] = folder

    def run(self):
        """Starts the containers in order, and stops them in reverse when the pod is deleted."""
        for container in self.containers.values():
            if not self.deleted.is_set():
                container.start()
            while not container.is_started and not self.deleted.wait(0.05):
                pass
        self.deleted.wait()
        self.deadline = time.monotonic() + self.spec["terminationGracePeriodSeconds"]
        for container in reversed(self.containers.values()):
            container.stopping.set()
            if container.thread:
                container.thread.join()
        self.sandbox.close()
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        self.api.request("DELETE", self.path, options)

    def report(self):
        is_ready = all(it.is_ready for it in self.containers.values())
        if is_ready != self.is_reported_ready:
            address = self.sandbox.address
            status = {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]}
            status["conditions"] = [{"type": "Ready", "status": str(is_ready)}]
            patch = {"metadata": {"uid": self.uid}, "status": status}
            if self.api.request("PATCH", f"{self.path}/status", patch).ok:
                self.is_reported_ready = is_ready

    def kill(self):
        """Acts like a power failure of the node: peers get no notice, and the pod stays down."""
        self.sandbox.close()
        for container in self.containers.values():
            container.stopping.set()
            container.signal(signal.SIGKILL)

    def port(self, name):
        ports = (it for each in self.containers.values() for it in each.spec.get("ports", []))
        return next(it["containerPort"] for it in ports if it["name"] == name)

    def http_get(self, port, path, timeout=30):
        connection = http.client.HTTPConnection(self.sandbox.address, port, timeout)
        with contextlib.closing(connection):
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def connect(self, port, context):
        """Opens a TLS connection that expects the pod's DNS name."""
        name = f"{self.name}.{self.spec['subdomain']}.{self.namespace}.svc"
        connection = socket.create_connection((self.sandbox.address, port), 30)
        return context.wrap_socket(connection, server_hostname=name)

    def command(self, *words, container=None):
        """Returns the equivalent of `kubectl exec`."""
        return self.containers[container or self.spec["containers"][0]["name"]].command(*words)


class Kubelet:
    """Runs the pods of the namespaces in `namespaces`."""

    def __init__(self, api, folder):
        self.api, self.folder, self.dns = api, folder, Dns()
        # The volumes are in memory, because a busy disk would cost etcd its leader.
        self.claims = folder / "claims"
        run("mount", "--mkdir", "-t", "tmpfs", "claims", self.claims)
        self.namespaces, self.pods, self.stopping = set(), {}, threading.Event()
        api.request("POST", "/api/v1/nodes", {"metadata": {"name": "node"}}).raise_for_status()
        self.thread = spawn(self.run)

    def run(self):
        while not self.stopping.wait(0.25):
            self.sync_pods()
            self.sync_services()

    def stop(self):
        self.stopping.set()
        self.thread.join()
        for pod in self.pods.values():
            pod.kill()

    def sync_pods(self):
        wanted = set()
        for manifest in self.api.get("/api/v1/pods")["items"]:
            metadata = manifest["metadata"]
            if metadata["namespace"] in self.namespaces and "deletionTimestamp" not in metadata:
                wanted.add(metadata["uid"])
                if metadata["uid"] not in self.pods and self.schedule(manifest):
                    self.pods = self.pods | {metadata["uid"]: Pod(self, manifest)}
        for uid, pod in self.pods.items():
            if uid in wanted:
                pod.report()
            else:
                pod.deleted.set()

    def schedule(self, manifest):
        """Binds a pod to the node, unless one of its claims is missing or being deleted."""
        name, base = manifest["metadata"]["name"], "/api/v1/namespaces/{namespace}"
        base = base.format(**manifest["metadata"])
        for volume in manifest["spec"]["volumes"]:
            if source := volume.get("persistentVolumeClaim"):
                claim = self.api.get(f"{base}/persistentvolumeclaims/{source['claimName']}")
                if not claim or "deletionTimestamp" in claim["metadata"]:
                    return False
        binding = {"metadata": {"name": name}, "target": {"name": "node"}}
        return self.api.request("POST", f"{base}/pods/{name}/binding", binding).ok

    def sync_services(self):
        records = {}
        slices = self.api.get("/apis/discovery.k8s.io/v1/endpointslices")["items"]
        for service in self.api.get("/api/v1/services")["items"]:
            metadata, cluster_ip = service["metadata"], service["spec"]["clusterIP"]
            domain = "{name}.{namespace}.svc.cluster.local".format(**metadata)
            if cluster_ip != "None":
                records[domain] = [cluster_ip]
            for endpoint in ready_endpoints(slices, metadata["uid"]):
                pod = self.pods[endpoint["targetRef"]["uid"]]
                if cluster_ip == "None":
                    records.setdefault(domain, []).extend(endpoint["addresses"])
                    records[f"{endpoint['hostname']}.{domain}"] = endpoint["addresses"]
                elif cluster_ip not in pod.cluster_ips and not pod.deleted.is_set():
                    pod.sandbox.serve(cluster_ip)
                    pod.cluster_ips.add(cluster_ip)
        self.dns.publish(records)

    def pod(self, name, replacing=None):
        """Waits for the pod with this name. If `replacing` is given, waits for its successor."""

        def find():
            assert self.thread.is_alive(), "the kubelet failed"
            pods = (it for it in self.pods.values() if it is not replacing)
            return next((it for it in pods if it.name == name and not it.deleted.is_set()), None)

        return until(find)

    def ready_pod(self, name, replacing=None):
        pod = self.pod(name, replacing)
        until(lambda: pod.is_reported_ready)
        return pod


def ready_endpoints(slices, service_uid):
    for each in slices:
        if any(it["uid"] == service_uid for it in each["metadata"].get("ownerReferences", [])):
            yield from (it for it in each["endpoints"] or [] if it["conditions"]["ready"])
