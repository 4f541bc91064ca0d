# SPDX-License-Identifier: Apache-2.0
"""Follows the guide's replacement of the CA, on the cluster of the operator's path."""
import shutil
import subprocess

import pytest

from harness import guides
from harness.appliances import Appliances, create_network

# Stands for ssh. Each host's name is a link to its folder, which has the host's /etc/ringpost.
SSH = """ssh() (
    cd ${1#root@}
    systemctl() { env -i PATH="$PATH" ringpostctl --endpoints unix:$PWD/admin.sock --command-timeout=60s reload >&2; }
    eval "$(sed 's,/etc/ringpost,etc,; s,-g ringpost,,' <<<"$2")"
)"""


@pytest.mark.long
def test_replace_the_ca(start, tmp_path):
    create_network()
    cluster = Appliances(tmp_path, by_name=True)
    for host in cluster.hosts:
        host.files = shutil.copytree(host.files, host.home / "etc")
        host.has_data_volume = True
        (tmp_path / host.name).symlink_to(host.home)
    start(cluster)
    old_ca = (cluster.folder / "ca.pem").read_text()
    shell = subprocess.Popen(["bash"], stdin=subprocess.PIPE, text=True, cwd=tmp_path)
    guides.run(shell, tmp_path, f"""PATH={cluster.release}/app/ringpostctl:$PATH
        hosts='{" ".join(host.name for host in cluster.members)}' edges={cluster.edge.name}
        . ringpost-cluster/env
        {SSH}""")
    guides.follow(shell, tmp_path, guides.section("how-to/security.md", "## Replace the CA", "## Rotate the secret"))
    assert not [path for path in tmp_path.rglob("ca.pem") if old_ca in path.read_text()]
    for host in cluster.members[0], cluster.edge:
        host.restart()
    cluster.wait_healthy()
