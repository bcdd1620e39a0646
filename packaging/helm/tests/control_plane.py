"""A real API server and the real controllers for StatefulSets, Services and disruption budgets."""

import json
import os
import secrets
import subprocess
import time
from pathlib import Path

import requests
import trustme

ROOT = Path(__file__).parents[3]
CHART = ROOT / "packaging/helm/rmd"
SERVER = "https://127.0.0.1:6443"
CONTROLLERS = "statefulset,endpointslice,disruption,garbagecollector,pvc-protection,serviceaccount"
# How long to wait for an event that must happen, in seconds.
DEADLINE = 180


def until(condition):
    """Waits until `condition` returns a true value, and returns that value."""
    deadline = time.monotonic() + DEADLINE
    while not (value := condition()):
        assert time.monotonic() < deadline, "the condition did not become true"
        time.sleep(0.1)
    return value


def attempt(*command, **options):
    return subprocess.run(command, capture_output=True, text=True, check=False, **options)


def run(*command, **options):
    """Runs a command that must succeed, and returns its output."""
    result = attempt(*command, **options)
    assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"
    return result.stdout


def apply(*objects):
    items = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    run("kubectl", "apply", "-f", "-", input=items)


class ControlPlane:
    """Starts the servers, and points kubectl and helm at them."""

    def __init__(self, folder):
        self.folder, self.processes = folder, []
        token, ca = secrets.token_hex(), trustme.CA()
        ca.cert_pem.write_to_path(folder / "ca.crt")
        certificate = ca.issue_cert("127.0.0.1")
        certificate.cert_chain_pems[0].write_to_path(folder / "tls.crt")
        certificate.private_key_pem.write_to_path(folder / "tls.key")
        (folder / "tokens").write_text(f"{token},admin,admin,system:masters\n")
        cluster = {"server": SERVER, "certificate-authority": "ca.crt"}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (folder / "kubeconfig").write_text(json.dumps(config))
        (folder / "kubeconfig").chmod(0o600)
        os.environ |= {"KUBECONFIG": str(folder / "kubeconfig"), "HOME": str(folder)}
        self.session = requests.Session()
        self.session.trust_env, self.session.verify = False, str(folder / "ca.crt")
        self.session.headers["Authorization"] = f"Bearer {token}"

        self.start("etcd", "--unsafe-no-fsync")
        self.start(
            "kube-apiserver",
            *("--etcd-servers=http://127.0.0.1:2379", "--service-cluster-ip-range=10.96.0.0/24"),
            *("--bind-address=127.0.0.1", "--advertise-address=127.0.0.1"),
            *("--tls-cert-file=tls.crt", "--tls-private-key-file=tls.key"),
            *("--token-auth-file=tokens", "--authorization-mode=RBAC"),
            *("--service-account-key-file=tls.key", "--service-account-signing-key-file=tls.key"),
            *(f"--service-account-issuer={SERVER}", "--endpoint-reconciler-type=none"),
        )
        until(self.is_ready)
        self.start(
            "kube-controller-manager",
            *("--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"),
            f"--controllers={CONTROLLERS}",
        )

    def start(self, *command):
        with open(self.folder / f"{command[0]}.log", "w") as log:
            self.processes.append(
                subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log)
            )

    def stop(self):
        for process in self.processes:
            process.kill()
            process.wait()

    def is_ready(self):
        assert all(each.poll() is None for each in self.processes), f"see {self.folder}/*.log"
        try:
            return self.request("GET", "/readyz").ok
        except requests.ConnectionError:
            return False

    def request(self, method, path, body=None):
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Content-Type": f"application/{kind}"}
        return self.session.request(method, SERVER + path, json=body, headers=headers)

    def get(self, path):
        """Returns an object, or None if it does not exist."""
        response = self.request("GET", path)
        if response.status_code == 404:
            return None
        response.raise_for_status()
        return response.json()

    def namespace(self, name):
        """Creates a namespace that enforces the restricted pod security standard."""
        labels = {f"pod-security.kubernetes.io/{it}": "restricted" for it in ("enforce", "warn")}
        metadata = {"name": name, "labels": labels}
        apply({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
        until(lambda: self.get(f"/api/v1/namespaces/{name}/serviceaccounts/default"))
        return name
