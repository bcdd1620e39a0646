"""The running pods, under faults. The tests share the releases, and leave `locks` healthy."""

import json
import re
import shutil
import ssl
import subprocess
import time
from typing import NamedTuple

import pytest
import yaml

import page
from control_plane import apply, attempt, run, until
from kubelet import Pod
from workload import Hold, direct_pod, example_pod, guarded, is_busy, take, unused_names

MEMBERS = ["locks-0", "locks-1", "locks-2"]
LEASE = 15
FIRST = "locks-0.locks.default.svc:7600"
LOCK_TYPES = """[[lock-type]]
name = "gate"
id = 5001
modes = [{ name = "Pass", access = "write", conflicts = ["Pass"] }]
"""


class Clients(NamedTuple):
    direct: Pod
    with_agents: list[Pod]
    solo: Pod


def endpoints(release, namespace):
    notes = run("helm", "get", "notes", release, "-n", namespace)
    return re.search(r"RM_ENDPOINTS=(\S+)", notes)[1]


@pytest.fixture(scope="module")
def clients(kubelet, shell):
    shell.follow("Give an application its own identity")
    apply(
        direct_pod("direct", "default", "locks-client-billing-tls", endpoints("locks", "default")),
        example_pod("first", "default"),
        example_pod("second", "default"),
        direct_pod("solo-client", "other", "solo-client-tls", endpoints("solo", "other")),
    )
    pod = kubelet.ready_pod
    return Clients(pod("direct"), [pod("first"), pod("second")], pod("solo-client"))


def wait_for_members(kubelet):
    """Waits until all members are ready and grant locks, and returns their pods."""
    pods = [kubelet.ready_pod(name) for name in MEMBERS]
    until(lambda: all(pod.http_get(7681, "/readyz")[0] == 200 for pod in pods))
    return pods


def restarts(pod):
    return sum(len(it.exit_codes) for it in pod.containers.values())


@pytest.fixture(params=["client", "rm://client/billing"])
def identity(request, kubelet, clients):
    """Returns a client's identity, and the command prefix and flags that use its certificate."""
    kubelet.ready_pod("locks-0")
    if request.param == "client":
        agent = clients.with_agents[0].containers["rm-agent"]
        return request.param, agent.command(), [it for it in agent.spec["args"] if "tls" in it]
    return request.param, clients.direct.command(), []


def test_client_may_not_operate(identity):
    name, prefix, flags = identity
    command = ["rmctl", *flags, f"--endpoints={FIRST}", "release", "--force", "--reason=test", "a"]
    assert f"no [[allow]] rule lets {name} operate" in attempt(*prefix, *command).stderr


def test_client_may_not_act_as_a_member(identity):
    name, prefix, flags = identity
    command = ["rmd", *flags, f"--creditor={FIRST}", "--name=locks-1", "--listen=127.0.0.1:0"]
    with subprocess.Popen(
        [*prefix, *command], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
    ) as relay:
        try:
            answer = next(it for it in relay.stderr if "refuses" in it or "adopted" in it)
        finally:
            relay.kill()
    assert f"no [[allow]] rule lets {name} member" in answer


@pytest.mark.parametrize("port", [2379, 2380])
def test_etcd_rejects_the_client_certificate(kubelet, clients, port):
    pod = kubelet.ready_pod("locks-0")

    def version(folder):
        context = ssl.create_default_context(cafile=pod.volumes["etcd-tls"] / "ca.crt")
        context.load_cert_chain(folder / "tls.crt", folder / "tls.key")
        with pod.connect(port, context) as connection:
            connection.sendall(b"GET /version HTTP/1.0\r\n\r\n")
            return connection.recv(4096)

    assert b"200 OK" in version(pod.volumes["etcd-tls"])
    with pytest.raises((ssl.SSLError, ConnectionError)):
        version(clients.direct.volumes["tls"])


def test_second_standalone_pod_refuses_to_start(kubelet, shell):
    shell.run("kubectl scale -n other statefulset/solo --replicas=2")
    container = kubelet.pod("solo-1").containers["rmd"]
    assert until(lambda: container.exit_codes)[0] == 78
    assert "only-pod-0-may-run" in container.log.read_text()
    shell.run("kubectl scale -n other statefulset/solo --replicas=1")


@pytest.mark.parametrize("name", ["locks-0", "solo-0"])
def test_server_waits_on_an_empty_volume(kubelet, name):
    assert "--wait-if-empty" in kubelet.pod(name).containers["rmd"].spec["args"]


def test_page_leads_to_a_lock(shell):
    assert "granted\n" in shell.follow("Take a lock")


def test_insecure_cluster_grants_locks(shell):
    shell.run("kubectl rollout status -n other statefulset/plain")
    shell.run("kubectl exec plain-0 -- rmctl --insecure lock -w 120 hello -- echo")
    shell.run("helm uninstall -n other plain")


def test_standalone_holder_survives_a_new_pod(kubelet, shell, clients):
    old = kubelet.ready_pod("solo-0")
    holder = Hold(clients.solo, "report")
    holder.granted()
    shell.run("kubectl delete pod -n other solo-0")
    kubelet.ready_pod("solo-0", replacing=old)
    take(clients.solo, "another")
    assert is_busy(clients.solo, "report")
    holder.release()


def test_standalone_release_is_removed(shell):
    shell.run("helm uninstall solo -n other")
    assert "solo-0" in shell.run("kubectl get pvc -n other")


def test_deleted_application_frees_its_lock_immediately(kubelet, shell, clients):
    (shell.folder / "app.yaml").write_text(page.block("Connect an application", "yaml"))
    shell.follow("Connect an application")
    pod = kubelet.ready_pod("app")
    until(lambda: is_busy(clients.direct, "report"))
    assert restarts(pod) == 0
    shell.run("kubectl delete pod app")
    # An abandoned lock would stay blocked for at least three quarters of a lease.
    take(clients.direct, f"--wait={LEASE / 2}", "report")


def test_rolling_restart_keeps_locks(kubelet, shell, clients):
    old = wait_for_members(kubelet)
    with guarded(clients):
        (shell.folder / "types.toml").write_text(LOCK_TYPES)
        shell.run(page.commands("Values")[0] + " --set-file lockTypes=types.toml")
        shell.run("kubectl rollout status statefulset/locks")
        new = wait_for_members(kubelet)
    assert not set(old) & set(new)
    assert [pod.containers["rmd"].exit_codes for pod in old] == [[0]] * 3
    assert [restarts(pod) for pod in new] == [0] * 3


def test_sidecar_of_the_notes_serves_the_lock_types(kubelet):
    notes = run("helm", "get", "notes", "locks")
    manifest = example_pod("typed", "default")
    manifest["spec"] |= yaml.safe_load(notes[notes.index("initContainers:") :])
    apply(manifest)
    take(kubelet.ready_pod("typed"), "--type=gate", "--mode=Pass", "a")


def test_larger_volumes_restart_no_pod(kubelet, shell):
    pods = wait_for_members(kubelet)
    for line in page.commands("Enlarge the volumes")[1:]:
        shell.run(line)
    shell.run("kubectl rollout status statefulset/locks")
    assert wait_for_members(kubelet) == pods


def test_killed_pod_keeps_locks(kubelet, shell, clients):
    pods = wait_for_members(kubelet)
    # The worst case is the pod that also leads etcd.
    leader = next(
        it for it in pods if "etcd_server_is_leader 1" in it.http_get(2381, "/metrics")[1]
    )
    with guarded(clients):
        leader.kill()
        since = time.monotonic()
        take(clients.with_agents[0], *unused_names())
        print(f"failover: {time.monotonic() - since:.1f} s")
        shell.run(f"kubectl delete pod {leader.name}")
        kubelet.ready_pod(leader.name, replacing=leader)
        wait_for_members(kubelet)
    assert [restarts(pod) for pod in pods if pod is not leader] == [0, 0]


def test_new_address_keeps_locks_although_dns_is_stale_for_a_lease(kubelet, clients, monkeypatch):
    old = wait_for_members(kubelet)[1]
    with guarded(clients):
        monkeypatch.setattr(kubelet.dns, "cache_seconds", LEASE + 6)
        run("kubectl", "delete", "pod", old.name)
        new = kubelet.ready_pod(old.name, replacing=old)
        wait_for_members(kubelet)
    assert new.sandbox.address != old.sandbox.address


def test_lost_volume_is_replaced_and_keeps_locks(kubelet, shell, clients):
    first, old, last = wait_for_members(kubelet)
    with guarded(clients):
        old.kill()
        until(lambda: all(it.exit_codes for it in old.containers.values()))
        shutil.rmtree(old.volumes["data"])
        shell.run("kubectl delete pod locks-1")
        empty = kubelet.pod("locks-1", replacing=old)
        until(lambda: empty.containers["etcd"].exit_codes)
        assert "has already been bootstrapped" in empty.containers["etcd"].log.read_text()
        take(clients.with_agents[0], *unused_names())
        until(lambda: "2/3" in shell.run("kubectl get statefulset locks"))
        upgrade = attempt(*shell.words(page.commands("Values")[0] + ",log=debug"), cwd=shell.folder)
        assert "one pod is not ready" in upgrade.stderr

        listing, *steps = page.commands("Replace a lost volume")
        old_id = re.search(r"^(\w+), started, locks-1,", shell.run(listing), re.M)[1]
        for step in steps:
            until(
                lambda step=step: passes_or_is_unhealthy(shell, step.replace(" ID", f" {old_id}"))
            )
        pods = wait_for_members(kubelet)
    assert (pods[0], pods[2]) == (first, last)
    members = shell.run(listing)
    assert members.count(", started,") == 3
    assert old_id not in members


def passes_or_is_unhealthy(shell, line):
    """Returns whether a command passed. Only the error that the page mentions is allowed."""
    result = attempt(*shell.words(line), cwd=shell.folder)
    assert result.returncode == 0 or "unhealthy cluster" in result.stderr, result.stderr
    return result.returncode == 0


def test_disruption_budget_allows_one_eviction(kubelet):
    wait_for_members(kubelet)
    path = "/apis/policy/v1/namespaces/default/poddisruptionbudgets/locks"
    until(lambda: kubelet.api.get(path)["status"]["currentHealthy"] == 3)
    assert kubelet.api.get(path)["status"]["disruptionsAllowed"] == 1


def test_renewed_certificates_load_without_a_restart(kubelet, shell, clients):
    pods = wait_for_members(kubelet)

    def served(pod, port, volume):
        folder = pod.volumes[volume]
        context = ssl.create_default_context(cafile=folder / "ca.crt")
        context.load_cert_chain(folder / "tls.crt", folder / "tls.key")
        with pod.connect(port, context) as connection:
            return connection.getpeercert()["serialNumber"]

    ports = [(7600, "member-tls"), (2379, "etcd-tls"), (2380, "etcd-tls")]
    listeners = [(pod, *port) for pod in pods for port in ports]
    old, old_restarts = {served(*it) for it in listeners}, [restarts(pod) for pod in pods]
    with guarded(clients):
        shell.follow("Renew the certificates")
        for pod in [*pods, clients.direct, *clients.with_agents]:
            pod.sync_volumes()
        until(lambda: not old & {served(*it) for it in listeners})
        take(clients.direct, *unused_names())
    assert [restarts(pod) for pod in pods] == old_restarts


def test_new_installation_with_another_lease_keeps_tokens_rising(kubelet, shell):
    def epoch():
        status = shell.run("kubectl exec locks-0 -- rmctl --json status").splitlines()[0]
        return json.loads(status)["epoch"]

    old, before = wait_for_members(kubelet), epoch()
    shell.follow("Change a fixed value")
    for pod in old:
        kubelet.ready_pod(pod.name, replacing=pod)
    assert "granted\n" in shell.follow("Take a lock")
    assert epoch() > before
