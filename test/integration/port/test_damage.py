# SPDX-License-Identifier: Apache-2.0
"""Tests that messages arrive unchanged through a NIC that sends wrong bytes with a correct TCP checksum."""
from harness import build, model_nic
from harness.common import wait_until
from harness.wiring import exchange, total

ROUNDS_MAX = 50


def test_damaged_bytes_are_discarded_and_reported(netns, enter, tmp_path):
    with_tso = tmp_path / "net_gve.yaml"
    with_tso.write_text((build.ROOT / "drivers-config/net_gve.yaml").read_text().replace("  tso: false", "  tso: true"))
    # Loss shrinks the congestion window, and so causes the short TSO frames that this driver damages.
    ports = [model_nic.port(i, "net_gve", driver_config=str(with_tso), impair="drop=0.01") for i in range(2)]
    cluster = enter(model_nic.cluster(ports, {"stale_tso_payload": 1}, health="{grace_ms: 1000}"))
    cluster.join()
    for number in range(ROUNDS_MAX):
        exchange(cluster, f"q{number}", [300_000] * 4)
        if total(cluster, "link_hold_downs") > 0:
            break
    assert total(cluster, "link_hold_downs") > 0
    assert total(cluster, "stream_violations") == 0

    sender, receiver = sorted(cluster.nodes, key=lambda node: node.stat("link_checksum_errors"))
    wait_until("doctor names the port", lambda: "damaged bytes from ports[0]" in sender.run_ctl("doctor", status=None).stdout)
    receiver.wait_log("set `tso: off` and `checksum: sw` for that port")
    assert f'peer="{sender.node_id:x}",peer_port="0"' in receiver.ctl("stats", "ringpost_health_condition")
