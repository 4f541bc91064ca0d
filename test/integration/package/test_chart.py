# SPDX-License-Identifier: Apache-2.0
"""Checks the manifests of the Helm chart. test_kubelet.py runs them."""
import base64
import re

import pytest
import yaml

from harness import build, guides
from harness.common import run, write_private
from integration.package import pool
from integration.package.chart import (CHART, DEVICE, NAME, OPEN_DOORS, SCHEDULING, SECURE, SECURE_DOORS, find, helm,
                                       render)

LARGE = {"config": {"limits": {"queue_memory_bytes": 4000000000}}}


def test_lint():
    """Helm accepts the chart, and the chart refuses values that cannot work."""
    for values in ({}, SECURE, DEVICE, SCHEDULING, SECURE_DOORS):
        helm("lint", "--strict", CHART, values=values)
    version = re.search(r"\tversion: '(.*)'", (build.ROOT / "meson.build").read_text())[1]
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == version, "Chart.yaml needs the version of meson.build"

    for values, error in (({"secrets": {}}, "secrets.cluster is missing"),
                          ({"allowUnauthenticated": False}, "secrets.rootPassword is missing"),
                          ({**SECURE, "allowUnauthenticated": True}, "remove one of the two values"),
                          ({"image": {}}, "image.repository is missing"),
                          ({"replica": 5}, "replica"),
                          ({"requireClientCertificates": True}, "set secrets.clientTLS"),
                          ({"config": {"links": {"secret-file": "x"}}}, "config.links.secret-file: the chart sets"),
                          ({"config": {"nats": {"advertise": "x"}}}, "config.nats.advertise: the chart sets"),
                          ({"dpdk": {"addresses": ["10.96.0.1/24"]}}, "no effect without a device"),
                          ({**DEVICE, "replicas": 5}, "an address for each pod")):
        assert error in helm("template", NAME, CHART, values=values, check=False)


@pytest.mark.parametrize("config", [
    {"clickhouse_url": "http://writer:hush@db:8123"}, {"clickhouse-url": "http://:hush@db:8123"},
    {"postgres": {"url": "host=db password = hush"}}, {"postgres": {"url": "postgresql://db/app?password=hush"}},
    {"postgres": {"url": "postgresql://app:hush@db/app"}}, {"store": {"url": "redis://:hush@10.0.0.1"}},
    {"store": {"url": "redis://app@corp:hush@10.0.0.1"}}])
def test_password_in_the_configuration_is_refused(config):
    """The configuration becomes an annotation, which everybody sees who may list pods."""
    error = helm("template", NAME, CHART, values={"config": config}, check=False)
    assert "secrets.clickhouseURL" in error and "hush" not in error


def test_urls_come_from_secrets():
    assert template({"config": {"clickhouse_url": "http://reader@db:8123"}})
    pod = template({"secrets": {"cluster": "cluster", "clickhouseURL": "a", "postgresURL": "b", "redisURL": "c"}})
    config = yaml.safe_load(pod["metadata"]["annotations"]["ringpost/node.yml"])
    secrets = {volume["name"]: volume.get("secret", {}).get("secretName") for volume in pod["spec"]["volumes"]}
    files = {f"{mount['mountPath']}/url": secrets.get(mount["name"]) for mount in pod["spec"]["containers"][0]["volumeMounts"]}
    paths = config["clickhouse_url_file"], config["postgres"]["url_file"], config["store"]["url_file"]
    assert [files[path] for path in paths] == ["a", "b", "c"]


def template(values):
    return find(render(values), "StatefulSet")["spec"]["template"]


def test_a_node_is_open_only_on_request():
    def auth(values):
        return yaml.safe_load(template(values)["metadata"]["annotations"]["ringpost/node.yml"])["auth"]

    assert auth({}) == {"allow_unauthenticated": True}
    assert auth(SECURE)["required"] and "allow_unauthenticated" not in auth(SECURE)


def test_new_members_restart_no_pod():
    assert template({}) == template({"replicas": 5, "joining": [3, 4]})
    assert template(DEVICE) == template({**DEVICE, "replicas": 2})


@pytest.mark.parametrize("grace_s, stop_s", [(5, 75), (60, 130), (300, 610)])
def test_pods_allow_for_the_whole_stop(grace_s, stop_s):
    assert template({"stopGraceSeconds": grace_s})["spec"]["terminationGracePeriodSeconds"] == stop_s


@pytest.mark.parametrize("values", [{}, DEVICE])
def test_the_volume_stays_accessible_when_the_user_changes(values):
    """The daemon creates files without rights for the group, which only a recursive change repairs."""
    context = template(values)["spec"]["securityContext"]
    assert (context["fsGroup"], context["fsGroupChangePolicy"]) == (10001, "Always")


def test_device_resources():
    assert template(DEVICE)["spec"]["containers"][0]["resources"]["limits"] == {"example.com/nic": "1", "hugepages-2Mi": "1Gi"}


@pytest.mark.parametrize("change", [LARGE, {"stopGraceSeconds": 1}, {"listenAddress": "[::]"},
                                    {"dpdk": {**DEVICE["dpdk"], "addresses": ["10.96.0.1/24", "typo", "typo"]}}])
def test_configuration_belongs_to_the_revision(change):
    """A new configuration changes no object that the old pods read."""
    changed = {old["kind"] for old, new in zip(render(DEVICE), render({**DEVICE, **change})) if old != new}
    assert changed == {"StatefulSet", "Pod"}


@pytest.mark.parametrize("values, error", [(LARGE, None), ({"replicas": 1}, None), (SCHEDULING, None), (DEVICE, None),
                                           ({"config": {"log_levle": "debug"}}, "log_levle")])
def test_check_before_an_upgrade(values, error, tmp_path):
    pod = find(render(values), "Pod")
    container, = pod["spec"]["containers"]
    for key, text in pod["metadata"]["annotations"].items():
        (tmp_path / key.split("/")[-1]).write_text(text)
    arguments = " ".join(container["args"]).replace("/etc/ringpost/config", str(tmp_path))
    for variable in container["env"]:
        arguments = arguments.replace(f"$({variable['name']})", variable["value"])
    result = run(build.program("ringpostd"), *arguments.split(),
                 "--data-dir", tmp_path / "data", "--admin-socket", tmp_path / "admin",
                 "--links-secret-file", write_private(tmp_path / "secret", "s" * 64), status=None)
    if error:
        assert result.returncode != 0 and error in result.stderr
    else:
        assert result.returncode == 0, result.stderr


def door_template(values):
    return find(render(values), "Deployment")["spec"]["template"]


def with_http(values, **changes):
    return {**values, "http": {**values["http"], **changes}}


@pytest.mark.parametrize("values, error", [
    ({"http": {"replicas": 1}}, "secrets.httpKeys is missing"),
    (with_http(SECURE_DOORS, allowWithoutKeys=True), "remove one of the two values"),
    ({**SECURE, **OPEN_DOORS}, "secrets.httpLogin is missing"),
    ({**SECURE_DOORS, "secrets": {**SECURE_DOORS["secrets"], "httpClientTLS": ""}}, "secrets.httpClientTLS is missing"),
    (with_http(OPEN_DOORS, replicas=0), "set http.replicas"),
    (with_http(OPEN_DOORS, models=[{"name": "a"}, {"name": "a"}]), "the name a twice"),
    (with_http(OPEN_DOORS, models=[{"name": "org/a"}]), "give the entry a `queue`"),
    (with_http(OPEN_DOORS, models=[{"name": "a", "afinity": True}]), "afinity")])
def test_front_doors_refuse_values_that_cannot_work(values, error):
    assert error in helm("template", NAME, CHART, values=values, check=False)


def test_front_doors_without_keys_check_the_host():
    def hosts(values):
        arguments = door_template(values)["spec"]["containers"][0]["args"]
        return {word.removeprefix("--host=") for word in arguments if word.startswith("--host=")}

    service = {f"ringpost-http{domain}" for domain in ("", ".queues", ".queues.svc", ".queues.svc.cluster.local")}
    assert hosts(OPEN_DOORS) == service
    assert not hosts(SECURE_DOORS)
    assert hosts(with_http(SECURE_DOORS, hosts=["models.example"])) == service | {"models.example"}


def test_a_model_takes_every_field_of_the_reference():
    models = yaml.safe_load(guides.block("reference/http.md", "max_model_len"))
    helm("template", NAME, CHART, values=with_http(OPEN_DOORS, models=models))


def test_front_doors_and_models_restart_no_pod():
    assert template(SECURE_DOORS) == template(SECURE)
    assert door_template(OPEN_DOORS) == door_template(with_http(OPEN_DOORS, models=[{"name": "new"}]))


def test_front_doors_get_no_privilege_of_the_nodes():
    pod = door_template({**SECURE_DOORS, **DEVICE})["spec"]
    assert pod["securityContext"]["runAsNonRoot"]
    secrets = {volume["secret"]["secretName"]: volume["secret"].get("items") for volume in pod["volumes"] if "secret" in volume}
    assert secrets == {"keys": None, "door-tls": None, "door-client": None, "tls": [{"key": "ca.crt", "path": "ca.crt"}]}


def test_pod_monitor_selects_nodes_front_doors_and_relays():
    manifests = render({**OPEN_DOORS, "podMonitor": {"enabled": True}})
    monitor = find(manifests, "PodMonitor")["spec"]
    names, = monitor["selector"]["matchExpressions"]
    owners = find(manifests, "StatefulSet"), find(manifests, "Deployment"), pool.DEPLOYMENT
    for owner, job in zip(owners, ("ringpost", "ringpost-http", "ringpost-relay")):
        pod = owner["spec"]["template"]
        labels = pod["metadata"]["labels"]
        assert monitor["selector"]["matchLabels"].items() <= labels.items() and labels[names["key"]] in names["values"]
        assert labels[monitor["jobLabel"]] == job
        assert monitor["podMetricsEndpoints"][0]["port"] in [port["name"] for port in pod["spec"]["containers"][0]["ports"]]


def test_pool_manifest_is_consistent():
    relay, = pool.POD["containers"]
    assert f"--slots={pool.SLOTS}" in relay["args"]
    assert relay["image"].endswith(f":{build.VERSION}"), "pool.yaml needs the version of meson.build"


def test_metrics_need_the_login_of_the_pod_monitor():
    manifests = render({**SECURE, "podMonitor": {"enabled": True}})
    secret, pod = find(manifests, "Secret"), find(manifests, "StatefulSet")["spec"]["template"]
    endpoint, = find(manifests, "PodMonitor")["spec"]["podMetricsEndpoints"]
    assert endpoint["basicAuth"] == {key: {"name": secret["metadata"]["name"], "key": key} for key in ("username", "password")}
    assert base64.b64decode(secret["data"]["username"]) == b"prometheus" and len(base64.b64decode(secret["data"]["password"])) >= 16
    metrics = yaml.safe_load(pod["metadata"]["annotations"]["ringpost/node.yml"])["metrics"]
    volume, = [v for v in pod["spec"]["volumes"] if v.get("secret", {}).get("secretName") == secret["metadata"]["name"]]
    mount, = [m for m in pod["spec"]["containers"][0]["volumeMounts"] if m["name"] == volume["name"]]
    assert metrics["listen_needs_login"] and metrics["password_file"] == f"{mount['mountPath']}/password"

    # At the first upgrade, the check runs before the Secret exists.
    check = find(manifests, "Pod")["spec"]
    assert "--metrics-password-file=" in check["containers"][0]["args"]
    assert [v["name"] for v in check["volumes"] if v.get("secret", {}).get("optional")] == [volume["name"]]

    own = {**SECURE, "secrets": {**SECURE["secrets"], "metricsLogin": "mine"}}
    assert render(own) == render(own) and not any(m["kind"] == "Secret" for m in render(own) + render({}))
