"""The control plane and the releases that the tests share. Run them with `packaging/helm/check`."""

import pytest

import network
from control_plane import ControlPlane
from kubelet import Kubelet
from page import Shell

pytest.register_assert_rewrite("workload")


@pytest.fixture(scope="session")
def api(tmp_path_factory):
    network.set_up_router()
    api = ControlPlane(tmp_path_factory.mktemp("control-plane"))
    yield api
    api.stop()


@pytest.fixture(scope="session")
def kubelet(api, tmp_path_factory):
    kubelet = Kubelet(api, tmp_path_factory.mktemp("pods"))
    kubelet.namespaces |= {api.namespace(name) for name in ("default", "other")}
    yield kubelet
    kubelet.stop()


@pytest.fixture(scope="session", autouse=True)
def shell(kubelet, tmp_path_factory):
    """Installs three releases. They wait for their first grant while the other tests run."""
    shell = Shell(kubelet, tmp_path_factory.mktemp("operator"))
    shell.follow("Install")
    shell.run("rmctl setup kubernetes solo --release solo --namespace other")
    shell.run("kubectl apply -f solo/secrets.yaml")
    shell.run("helm install solo packaging/helm/rmd -n other --set image=IMAGE,replicas=1")
    shell.run("helm install plain packaging/helm/rmd -n other --set image=IMAGE,insecure=true")
    return shell


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    """Adds the end of each container's log to the report of a failure."""
    report = yield
    if report.failed and (kubelet := item.funcargs.get("kubelet")):
        for log in sorted(kubelet.folder.glob("*/*.log")):
            lines = [line[:300] for line in log.read_text().splitlines()[-10:]]
            report.sections.append((str(log), "\n".join(lines)))
    return report
