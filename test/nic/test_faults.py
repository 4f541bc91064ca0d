# SPDX-License-Identifier: Apache-2.0
"""Checks how a node chooses its PCI NIC, explains a NIC it cannot use, and recovers from NIC faults."""
import pytest

from nic import rig
from nic.rig import SMALL, VIRTIO, Nic, Node, exchange

pytestmark = [pytest.mark.downloads, pytest.mark.long, pytest.mark.timeout(1800)]

SIZES = [16, 1400, 100000]


def expect_error(node, port, *parts, **options):
    log = node.fails_to_start(port, **options)
    assert all(part in log for part in parts), log


def check_start_errors(guest, node):
    expect_error(node, {"device": "0000:00:1e.0"}, "no PCI device 0000:00:1e.0", "lspci")
    expect_error(node, {"device": "0000:00:00.0"}, "not a network device")
    expect_error(node, {"device": "0000:00:08.0"}, "kernel driver virtio-pci", "ringpost-bind-nic")
    guest.unbind(0)
    expect_error(node, {"device": guest.address(0)}, "no driver", "ringpost-bind-nic")
    guest.bind(0)
    expect_error(node, {"device": guest.address(0)}, "memlock limit", "LimitMEMLOCK",
                 prefix="prlimit --memlock=8388608 setpriv --bounding-set=-ipc_lock")


def check_device_choice(guest, inside, second):
    """The first node names its NIC by MAC address, and must leave the other NIC to a second node."""
    pid = guest.run(f"cat {inside.dir}/pid").strip()
    expect_error(second, {"device": guest.address(0)}, "is in use", f"process {pid} ", **SMALL)
    # The virtio driver refuses a speed that does not exist, so the argument must have reached it.
    expect_error(second, {"device": f"{guest.address(1)},speed=7"}, "speed", **SMALL)
    second.start({"device": f"{guest.address(1)},speed=25000"}, cluster="", **SMALL)
    second.wait_metric("port_speed_bytes", lambda speed: speed == 25e9 / 8)
    assert second.stop() == 0


def check_watchdog(guest, inside, outside):
    """A NIC that may not master the bus keeps its link but stops reading its transmit ring."""
    guest.run(f"setpci -s {guest.address(0)} COMMAND=0:4")
    inside.wait_metric("port_tx_timeouts", lambda n: n > 0)
    exchange(inside, outside, SIZES)


def check_removal(guest, inside, outside):
    guest.unbind(0)
    inside.wait_metric("port_removals", lambda n: n == 1)
    assert inside.metrics()["port_link_up"] == 0
    guest.bind(0)
    inside.wait_metric("port_link_up", lambda up: up == 1)
    exchange(inside, outside, SIZES)


@pytest.mark.parametrize("model", [VIRTIO, "vmxnet3"])
def test_faults(guest, model):
    guest.boot([Nic(model), Nic(VIRTIO)], memory_mib=3072, kernel_args="hugepages=800")
    with rig.testbed(guest) as (inside, outside):
        # A node gives these errors before it uses a driver, so one model is enough.
        if model == VIRTIO:
            check_start_errors(guest, inside)
        guest.bind(0)
        guest.bind(1)
        inside.start({"device": guest.mac(0)}, [outside], **SMALL)
        exchange(inside, outside, SIZES)
        if model == VIRTIO:
            check_device_choice(guest, inside, Node(guest.work, 3, guest))
        check_watchdog(guest, inside, outside)
        check_removal(guest, inside, outside)
        assert inside.stop() == 0, inside.log()
