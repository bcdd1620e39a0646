"""The objects that the chart renders, and the values and upgrades that it rejects."""

import base64
import os
import re
import shutil

import pytest
import tomllib
import yaml
from cryptography import x509

import page
from control_plane import CHART, ROOT, attempt, run, until

TEMPLATE = ["helm", "template", "locks", CHART, "--set", "image=IMAGE"]


def render(*flags):
    """Returns the rendered objects by kind and name."""
    objects = filter(None, yaml.safe_load_all(run(*TEMPLATE, *flags)))
    return {(it["kind"], it["metadata"]["name"]): it for it in objects}


def test_chart_passes_lint():
    run("helm", "lint", "--strict", CHART, "--set", "image=IMAGE")


def test_default_etcd_is_no_newer_than_the_tested_one():
    image = yaml.safe_load((CHART / "values.yaml").read_text())["etcd"]["image"]
    default, tested = (
        [int(number) for number in re.search(r"(\d+)\.(\d+)\.(\d+)", text).groups()]
        for text in (image, run("etcd", "--version"))
    )
    assert default[:2] == tested[:2]
    assert default <= tested


@pytest.mark.parametrize(("tag", "prefix"), [("v3.6.9", "--experimental-"), ("v3.7.1", "--")])
def test_etcd_gets_the_flag_of_its_version(tag, prefix):
    pod = render("--set", f"etcd.image=etcd:{tag}")["StatefulSet", "locks"]["spec"]["template"]
    assert f"{prefix}peer-skip-client-san-verification" in pod["spec"]["initContainers"][0]["args"]


def test_objects_in_a_parent_chart_have_their_own_name(tmp_path):
    run("helm", "create", tmp_path / "shop")
    shutil.copytree(CHART, tmp_path / "shop/charts/rmd")
    manifest = run("helm", "template", "shop", tmp_path / "shop", "--set", "rmd.image=IMAGE")
    services = [it for it in yaml.safe_load_all(manifest) if it and it["kind"] == "Service"]
    assert sorted(it["metadata"]["name"] for it in services) == ["shop", "shop-rmd"]


def test_network_policy_opens_both_ports_of_etcd_only_to_the_members():
    objects = render("--set", "fullnameOverride=other,networkPolicy.enabled=true")
    policy = objects["NetworkPolicy", "other"]["spec"]
    for port in (2379, 2380):
        sources = [rule["from"] for rule in policy["ingress"] if {"port": port} in rule["ports"]]
        assert sources == [[{"podSelector": policy["podSelector"]}]]


def test_service_declares_the_ports_between_pods():
    ports = render("--set", "fullnameOverride=other")["Service", "other"]["spec"]["ports"]
    assert [it["port"] for it in ports] == [7600, 2380]


@pytest.mark.parametrize("values", ["certManager=false", "certManager=true"])
def test_templates_generate_no_keys(values):
    objects = render("--set", values)
    assert "Secret" not in {kind for kind, _ in objects}
    assert objects == render("--set", values)


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ("image=", "--set image="),
        ("replicas=2", "replicas"),
        ("replica=1", "replica"),
        ("lease=15", "lease"),
        ("lease=3601s", "at most 3600s"),
        ("insecure=true,certManager=true", "set only one"),
        ("rules.allow[0].who={a},rules.allow[0].what={delete}", "what"),
        ("rules.deny[0].who={a*b},rules.deny[0].what={write}", "who"),
        ("log=bogus=", "log"),
    ],
)
def test_invalid_values_are_rejected(values, message):
    result = attempt(*TEMPLATE, "--set", values)
    assert result.returncode != 0
    assert message in result.stderr


def test_release_name_must_be_a_service_name():
    assert "release name" in attempt("helm", "template", "a.b", *TEMPLATE[3:]).stderr


@pytest.mark.parametrize("values", ["lease=30s", "replicas=1", "insecure=true", "certManager=true"])
def test_upgrade_of_a_fixed_value_is_rejected(values):
    result = attempt("helm", "upgrade", "locks", CHART, "--reuse-values", "--set", values)
    assert result.returncode != 0
    assert "kubernetes.md#change-a-fixed-value" in result.stderr


def test_api_server_rejects_a_fixed_value_from_helm_template():
    changed = yaml.dump(render("--set", "lease=30s")["StatefulSet", "locks"])
    flags = ["--server-side", "--force-conflicts", "--dry-run=server"]
    assert "Forbidden" in attempt("kubectl", "apply", *flags, "-f-", input=changed).stderr


def test_namespace_rejects_a_pod_that_is_not_restricted():
    assert "violates PodSecurity" in attempt("kubectl", "run", "root", "--image=rmd").stderr


def test_members_need_different_nodes(kubelet):
    affinity = kubelet.pod("locks-0").spec["affinity"]["podAntiAffinity"]
    [term] = affinity["requiredDuringSchedulingIgnoredDuringExecution"]
    assert term["topologyKey"] == "kubernetes.io/hostname"
    labels = kubelet.api.get(kubelet.pod("locks-1").path)["metadata"]["labels"]
    assert term["labelSelector"]["matchLabels"].items() <= labels.items()


def test_api_server_accepts_the_optional_values(api):
    values = [
        "antiAffinity=preferred,nodeSelector.disk=ssd,tolerations[0].operator=Exists",
        "priorityClassName=high,imagePullSecrets[0].name=registry,storage.className=fast",
        "podLabels.team=a,podAnnotations.owner=b,podSecurityContext.runAsUser=null",
        "imagePullPolicy=Never,serviceAccountName=robot,labels.cost=center,networkPolicy.enabled=true",
        "extraArgs={--log-format=json},extraEnv[0].name=EXTRA,etcd.extraArgs={--log-level=warn}",
        "extraVolumes[0].name=more,extraVolumes[0].configMap.name=settings",
        "extraVolumeMounts[0].name=more,extraVolumeMounts[0].mountPath=/more",
        "topologySpreadConstraints[0].maxSkew=1,topologySpreadConstraints[0].topologyKey=rack",
        "topologySpreadConstraints[0].whenUnsatisfiable=ScheduleAnyway",
        "topologySpreadConstraints[0].labelSelector.matchLabels.team=a",
        "affinity.podAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=7",
        "affinity.podAffinity.preferredDuringSchedulingIgnoredDuringExecution[0]"
        ".podAffinityTerm.topologyKey=hall",
        "affinity.podAffinity.preferredDuringSchedulingIgnoredDuringExecution[0]"
        ".podAffinityTerm.labelSelector.matchLabels.team=a",
    ]
    flags = ["-n", api.namespace("options"), "--set", ",".join(values)]
    manifest = run(*TEMPLATE, *flags)
    create = ["kubectl", "create", "--dry-run=server", "--warnings-as-errors", "-f-"]
    run(*create, input=manifest)
    for text in ("ssd", "Exists", "high", "registry", "fast", "team: a", "owner: b"):
        assert text in manifest
    for text in ("Never", "robot", "cost: center", "NetworkPolicy", "=json", "EXTRA", "=warn"):
        assert text in manifest
    for text in ("settings", "/more", "rack", "hall"):
        assert text in manifest
    assert "runAsUser" not in manifest
    assert "requiredDuringScheduling" not in manifest


def test_rules_become_a_valid_file(tmp_path):
    rule = "rules.deny[0].who={batch-*},rules.deny[0].what={write},rules.deny[0].names={a<b/}"
    text = render("--set", rule)["ConfigMap", "locks"]["data"]["rules.toml"]
    assert tomllib.loads(text)["deny"] == [
        {"who": ["batch-*"], "what": ["write"], "names": ["a<b/"]}
    ]
    (tmp_path / "rules.toml").write_text(text)
    run("rmd", "--check-config", "--rules=rules.toml", "--data-dir=data", cwd=tmp_path)


@pytest.mark.parametrize("role", ["member", "etcd", "client", "admin"])
def test_cert_manager_issues_what_the_pods_need(api, role):
    spec = render("--set", "certManager=true")["Certificate", f"locks-{role}"]["spec"]
    assert spec["issuerRef"]["name"] == ("locks-etcd-ca" if role == "etcd" else "locks-ca")
    secret = api.get(f"/api/v1/namespaces/default/secrets/{spec['secretName']}")
    working = x509.load_pem_x509_certificate(base64.b64decode(secret["data"]["tls.crt"]))
    assert "client auth" in spec["usages"]
    if role in ("member", "etcd"):
        names = working.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        names = [it for it in names.get_values_for_type(x509.DNSName) if ".svc" in it]
        assert spec["dnsNames"] == names
        assert "server auth" in spec["usages"]
        assert spec.get("ipAddresses") == (["127.0.0.1"] if role == "etcd" else None)
    else:
        assert (spec["commonName"], spec.get("dnsNames")) == (role, None)


def test_prometheus_rule_has_the_supplied_alerts(tmp_path):
    spec = render("--set", "prometheus.alerts=true")["PrometheusRule", "locks"]["spec"]
    supplied = yaml.safe_load((ROOT / "packaging/prometheus/alerts.yml").read_text())
    assert spec["groups"][:-1] == supplied["groups"], f"copy alerts.yml to {CHART}/files"
    (tmp_path / "rules.yml").write_text(yaml.dump(spec))
    run(os.environ["PROMTOOL"], "check", "rules", tmp_path / "rules.yml")


def test_page_shows_the_sidecar_of_the_notes():
    notes = run("helm", "get", "notes", "locks")
    sidecar = yaml.safe_load(notes[notes.index("initContainers:") :])
    example = yaml.safe_load(page.block("Connect an application", "yaml"))["spec"]
    assert sidecar == {key: example[key] for key in ("initContainers", "volumes")}


@pytest.mark.parametrize(("job", "metric"), [("rmd", "rmd_ready"), ("rmd-etcd", "etcd_server_id")])
def test_pod_monitor_scrapes_each_container(kubelet, job, metric):
    spec = render("--set", "prometheus.podMonitor=true")["PodMonitor", "locks"]["spec"]
    names = {it["relabelings"][0]["replacement"]: it["port"] for it in spec["podMetricsEndpoints"]}
    pod = kubelet.pod("locks-0")
    until(lambda: pod.containers["rmd"].is_started)
    assert metric in pod.http_get(pod.port(names[job]), "/metrics")[1]
