# SPDX-License-Identifier: Apache-2.0
"""Values for the Helm chart, and functions that run helm."""
import json

import yaml

from harness import build
from harness.common import need, run

CHART = build.ROOT / "tools/packaging/helm/ringpost"
NAME, NAMESPACE = "ringpost", "queues"

REQUIRED = {"image": {"repository": "ringpost"}, "secrets": {"cluster": "cluster"}, "allowUnauthenticated": True}
SECURE = {"secrets": {"cluster": "cluster", "rootPassword": "root", "clientTLS": "tls", "peerTLS": "tls"},
          "allowUnauthenticated": False, "requireClientCertificates": True, "config": {"auth": {"bcrypt_cost": 4}}}
DEVICE = {"dpdk": {"resourceName": "example.com/nic", "addresses": [f"10.96.0.{i}/24" for i in (1, 2, 3)],
                   "port": {"mtu": 1400}}}
SCHEDULING = {"image": {"repository": "ringpost", "tag": "1", "pullSecrets": ["pull"]}, "podLabels": {"a": "b"},
              "podAnnotations": {"c": "d"}, "nodeSelector": {"e": "f"}, "tolerations": [{"operator": "Exists"}],
              "priorityClassName": "high", "storage": {"className": "fast"}, "listenAddress": "[::]",
              "service": {"type": "NodePort", "annotations": {"g": "h"}}, "affinity": {"nodeAffinity": {}},
              "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}]}


def helm(*words, values, check=True):
    need("helm")
    result = run("helm", *words, "--namespace", NAMESPACE, "--values", "-", input=json.dumps({**REQUIRED, **values}),
                 status=0 if check else 1, timeout=600)
    return result.stdout if check else result.stderr


def render(values):
    return [m for m in yaml.safe_load_all(helm("template", NAME, CHART, values=values)) if m]


def find(manifests, kind):
    """Returns the only object of a kind."""
    found, = [m for m in manifests if m["kind"] == kind]
    return found
