# SPDX-License-Identifier: Apache-2.0
"""A QEMU guest with emulated PCI NICs behind an IOMMU, and Ringpost nodes inside and outside it.

The guest boots Debian's kernel and mounts the host's root read-only, so it runs the programs of
this build. The test runs in a network namespace of its own, which has two bridges:

    mgmt  10.90.0.1/24               the guests' kernel NICs: gRPC, and a shell on port 2222
    wire  10.91.0.1/24, fd91::1/64   the NICs under test, and the port of a node on the host
"""
import contextlib
import dataclasses
import fcntl
import json
import lzma
import os
import pathlib
import re
import shlex
import shutil
import socket
import subprocess
import tempfile
import time
import urllib.request
import uuid

from harness import build, crashes
from harness.common import need, need_root, run, skip
from harness.namespaces import enter_new_network, only_drivers, sh
from harness.queue_client import PUT, Client, Consumer

# Emulation on a loaded machine is very slow. A test only ever waits this long when it fails.
DEADLINE_S = 600
CLUSTER = "7b1d0c52-5f0e-4a53-8a40-3c6d2e9f1a77"
MODULES = ["virtio_pci", "virtio_net", "9pnet_virtio", "9p", "vfio_iommu_type1", "vfio-pci"]
# The largest folders of modules, which would only slow down the unpacking.
UNUSED = ["sound", *(f"drivers/{d}" for d in ("gpu", "media", "scsi", "usb", "infiniband", "net/ethernet", "net/wireless"))]
INIT = """#!/busybox sh
/busybox mkdir -p /bin /host /proc /sys /dev
/busybox --install -s /bin
mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t devtmpfs dev /dev
for module in /*.ko; do insmod $module || reboot -f; done
mount -t 9p -o trans=virtio,version=9p2000.L,ro,cache=loose,msize=512000 host /host || reboot -f
mount -t proc proc /host/proc; mount -t sysfs sys /host/sys; mount -t devtmpfs dev /host/dev
mount -t tmpfs -o mode=755 run /host/run
ip link set lo up; ip link set eth0 up; ip addr add $rig_ip/24 dev eth0
exec nc -ll -p 2222 -e chroot /host /bin/bash
"""
KERNEL_ARGS = " ".join([
    "console=ttyS0 quiet panic=-1 no_timer_check tsc=reliable",
    # The guest needs no hardening, self-tests, calibration or tracing, all of which are slow under emulation.
    "mitigations=off rodata=off init_on_alloc=0 cryptomgr.notests lpj=4000000",
    "initcall_blacklist=trace_eval_init,tracer_init_tracefs,ftrace_check_for_weak_functions",
    # Without random addresses, QEMU can reuse the code that it has translated for an earlier process.
    "norandmaps"])
# The options of a node that need not have the defaults. Such a node sleeps while it has no work, and stops at once.
SMALL = {"shards": {"idle": "adaptive"}, "limits": {"queue_bytes": "32 MiB"}, "stop": {"grace_ms": 0}}
VIRTIO = "virtio-net-pci"


def host_tsc_khz():
    """Returns the rate of the TSC, which the guest shares. On a busy host, the guest's own calibration can be far off."""
    bogomips = re.search(r"^bogomips\s*: (\S+)", pathlib.Path("/proc/cpuinfo").read_text(), re.M | re.I)[1]
    return round(float(bogomips) / 2 * 1000)


def wait_for(what, condition):
    """Waits until condition() is true. Only a network error counts as false, and the pauses spare the guest's CPU."""
    end = time.monotonic() + DEADLINE_S
    while time.monotonic() < end:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(0.5)
    raise AssertionError(f"timed out after {DEADLINE_S} s waiting until {what}")


def decompressed(image):
    """Returns the ELF file in a kernel image that uses xz, or else the image. A guest would need seconds for this."""
    setup_sectors, payload_offset = image[0x1f1], int.from_bytes(image[0x248:0x24c], "little")
    payload = image[(setup_sectors + 1) * 512 + payload_offset:]
    return lzma.LZMADecompressor().decompress(payload) if payload.startswith(b"\xfd7zXZ") else image


def fetch_kernel():
    """Returns the paths of this release's unpacked kernel package and of an initramfs. The first caller makes both."""
    need("busybox", "depmod", "apt-get")
    cache = build.cache("guest")
    # A change of the initramfs needs a new archive.
    initramfs = cache / f"{uuid.uuid5(uuid.NAMESPACE_OID, INIT + str(MODULES))}.cpio"
    with open(cache / "lock", "w", encoding="ascii") as lock, tempfile.TemporaryDirectory(dir=cache) as work:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (cache / "root").exists():
            package = re.search(r"Depends: (linux-image-\S+)", sh("apt-cache depends linux-image-amd64"))[1]
            sh(f"""apt-get download {package}; mkdir root
                   dpkg-deb --fsys-tarfile *.deb | tar -x -C root {" ".join(f"--exclude=kernel/{d}" for d in UNUSED)}
                   [ -e root/lib ] || ln -s usr/lib root/lib
                   depmod -b root $(ls root/lib/modules)""", cwd=work, timeout=DEADLINE_S)
            boot = pathlib.Path(work, "root/boot")
            (boot / "kernel").write_bytes(decompressed(next(boot.glob("vmlinuz-*")).read_bytes()))
            boot.parent.rename(cache / "root")
        if not initramfs.exists():
            write_initramfs(f"{work}/initramfs", cache / "root")
            os.rename(f"{work}/initramfs", initramfs)
    return cache / "root", initramfs


def need_qemu():
    need("qemu-system-x86_64", "ethtool", "ping")
    need_root()
    if not os.path.exists("/dev/net/tun") or os.uname().machine != "x86_64":
        skip("the guest needs /dev/net/tun and an x86-64 host")


def enter():
    """Moves the test to a new network namespace with the two bridges. The test can then download nothing."""
    need_qemu()
    enter_new_network()
    # The kernel must finish checksums and segmentation before a frame reaches the host node's port.
    sh("""for b in mgmt wire; do ip link add $b type bridge mcast_snooping 0; ip link set $b up; done
          ip link set mgmt address 02:00:00:00:90:01; ip addr add 10.90.0.1/24 dev mgmt
          ip link set wire address 02:00:00:00:91:01; ip addr add 10.91.0.1/24 dev wire
          ip addr add fd91::1/64 dev wire nodad
          ip link add va mtu 9000 type veth peer name vb mtu 9000; ip link set va master wire
          ethtool -K va tx off tso off gso off; ethtool -K wire tx off
          ip link set vb addrgenmode none arp off; ip link set va up; ip link set vb up""")


def write_initramfs(path, kernel):
    """Writes a cpio archive with busybox, the modules in the order of their dependencies, and init."""
    version = os.listdir(f"{kernel}/lib/modules")[0]
    listed = sh(f"modprobe -C /dev/null -d {kernel} -S {version} --show-depends -a {' '.join(MODULES)}")
    files = {"init": INIT.encode(), "busybox": pathlib.Path(shutil.which("busybox")).read_bytes()}
    for i, module in enumerate(dict.fromkeys(re.findall(r"^insmod (\S+)", listed, re.M))):
        data = pathlib.Path(module).read_bytes()
        files[f"{i:02}.ko"] = lzma.decompress(data) if module.endswith(".xz") else data
    files["TRAILER!!!"] = b""
    with open(path, "wb") as f:
        for inode, (name, data) in enumerate(files.items(), 1):
            fields = (inode, 0o100755, 0, 0, 1, 0, len(data), 0, 0, 0, 0, len(name) + 1, 0)
            for part in (b"070701" + b"%08x" * 13 % fields + name.encode() + b"\0", data):
                f.write(part + bytes(-len(part) % 4))


@dataclasses.dataclass
class Nic:
    """An emulated NIC. It is plugged into the wire bridge, or with `cable` into another NIC of the guest."""
    model: str
    queues: int = 1
    cable: int = None


class Guest:
    """Guest n has the address 10.90.0.1n. Its NIC i has the PCI address 0000:00:1i.0 and QEMU's id nic<i>."""

    def __init__(self, work, n=1):
        self.work, self.n, self.ip, self.process, self.nics = work, n, f"10.90.0.1{n}", None, []

    @staticmethod
    def address(nic):
        return f"0000:00:1{nic}.0"

    def mac(self, nic):
        return f"02:00:00:00:9{self.n + 1}:1{nic}"

    @staticmethod
    def tap(name, bridge, queues=1):
        sh(f"""ip tuntap add {name} mode tap {'multi_queue' if queues > 1 else ''}
               ip link set {name} master {bridge} mtu {9000 if bridge == 'wire' else 1500} up""")
        return f"tap,id={name},ifname={name},script=no,downscript=no" + (f",queues={queues}" if queues > 1 else "")

    def nic_arguments(self, i, nic):
        name, device = f"w{self.n}{i}", nic.model
        netdev = self.tap(name, "wire", nic.queues) if nic.cable is None else f"hubport,id={name},hubid={nic.cable}"
        if nic.model == VIRTIO:
            device += ",disable-legacy=on,iommu_platform=on,speed=10000,duplex=full"
            device += f",mq=on,rss=on,vectors={2 * nic.queues + 2}" if nic.queues > 1 else ""
        return ["-netdev", netdev, "-device", f"{device},id=nic{i},netdev={name},romfile=,addr=0x1{i},mac={self.mac(i)}"]

    def boot(self, nics, cpus=2, memory_mib=2048, kernel_args="hugepages=512", qemu_args=()):
        self.nics = nics
        kernel, initramfs = fetch_kernel()
        files = f"{self.work}/guest{self.n}"
        # Without iommu=pt every device is translated, so a wrong DMA address always causes a fault.
        args = ["qemu-system-x86_64", "-M", "q35,kernel-irqchip=split", "-accel", "tcg", "-cpu", "max,la57=off",
                "-smp", str(cpus), "-m", str(memory_mib), "-nodefaults", "-display", "none", "-no-reboot",
                "-serial", f"file:{files}.console", "-monitor", f"unix:{files}.monitor,server=on,wait=off",
                "-kernel", kernel / "boot/kernel", "-initrd", initramfs,
                "-append", f"{KERNEL_ARGS} tsc_early_khz={host_tsc_khz()} intel_iommu=on rig_ip={self.ip} {kernel_args}",
                "-device", "intel-iommu,intremap=on,aw-bits=48",
                "-virtfs", "local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap",
                "-netdev", self.tap(f"m{self.n}", "mgmt"),
                "-device", f"virtio-net-pci,netdev=m{self.n},romfile=,addr=0x8,mac=02:00:00:00:90:1{self.n}",
                *qemu_args]
        for i, nic in enumerate(nics):
            args += self.nic_arguments(i, nic)
        with open(f"{files}.log", "wb") as log:
            self.process = subprocess.Popen(args, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

        def answers():
            assert self.process.poll() is None, "QEMU has ended: " + self.console()
            return self.run("echo up", seconds=5) == "up\n"

        wait_for("the guest has booted", answers)
        assert not self.run(only_drivers("net_e1000", "net_virtio", "net_vmxnet3"))

    def console(self):
        return sh(f"tail -n 30 {self.work}/guest{self.n}.log {self.work}/guest{self.n}.console", status=None)

    def run(self, script, seconds=DEADLINE_S):
        """Runs a bash script in the guest's /run and returns its output."""
        with socket.create_connection((self.ip, 2222), seconds) as s:
            s.sendall(f"export PATH=/usr/sbin:/usr/bin:/sbin:/bin; cd /run; {{\n{script}\n}} 2>&1 </dev/null; exit\n"
                      .encode())
            return b"".join(iter(lambda: s.recv(65536), b"")).decode(errors="replace")

    def modprobe(self, *modules):
        assert not self.run(f"modprobe -d {fetch_kernel()[0]} -a {' '.join(modules)}")

    def monitor(self, command):
        """Runs a command of QEMU's monitor and waits for its completion."""
        with socket.socket(socket.AF_UNIX) as s:
            s.settimeout(DEADLINE_S)
            s.connect(f"{self.work}/guest{self.n}.monitor")
            s.sendall(command.encode() + b"\n")
            reply = b""
            while reply.count(b"(qemu) ") < 2:
                data = s.recv(65536)
                assert data, "QEMU has closed its monitor"
                reply += data

    def unbind(self, nic):
        """Takes the NIC from its driver. With vfio-pci this waits until the node has released the NIC."""
        self.run(f"echo {self.address(nic)} >/sys/bus/pci/devices/{self.address(nic)}/driver/unbind")

    def bind(self, nic):
        self.unbind(nic)
        self.run(f"""echo vfio-pci >/sys/bus/pci/devices/{self.address(nic)}/driver_override
                     echo {self.address(nic)} >/sys/bus/pci/drivers_probe""")

    def dma_faults(self):
        """Returns the IOMMU's fault reports.

        DPDK's vmxnet3 driver sends two commands before it tells the device where its shared area is, so
        QEMU's device reads address 0 at each start. Only those reads are left out.
        """
        faults = self.run("dmesg | grep 'DMAR.*fault addr'").splitlines()
        if any(nic.model == "vmxnet3" for nic in self.nics):
            faults = [f for f in faults if not re.search(r"DMA Read.* fault addr (0x)?0 ", f)]
        return faults


class Node:
    """Node k, in a guest or on the host. Its port has only the address 10.91.0.1k, unless the test gives it others."""

    def __init__(self, work, k, guest=None, port=None):
        self.index = k
        self.run = guest.run if guest else lambda script: run("bash", "-c", script, status=None, timeout=DEADLINE_S).stdout
        self.client = f"{guest.ip if guest else '10.90.0.1'}:{port or 2400 + k}"
        self.url = f"http://{self.client}"
        self.dir = f"/run/n{k}" if guest else f"{work}/n{k}"

    def launch(self, port, peers=(), prefix="", **options):
        """Starts the daemon, and waits until it serves or has exited. Options that the cluster does not need have defaults."""
        if not {"ipv4", "ipv6"} & port.keys():
            port = {**port, "ipv4": f"10.91.0.1{self.index}/24"}
        config = {"node": f"0000000{self.index}-1111-4222-8333-{os.getpid():012}", "cluster": CLUSTER,
                  "listen_client_urls": self.url, "initial_advertise_peer_urls": [n.url for n in (self, *peers)],
                  "data_dir": "", "ports": [port], **options}
        self.run(f"mkdir -p {self.dir}; cd {self.dir}; rm -f log; echo {shlex.quote(json.dumps(config))} >config.yml")
        self.spawn(f"{prefix} {build.program('ringpostd')} --config config.yml >log 2>&1")
        self.wait('[[ -s status || $(<log) == *"clients on port"* ]]')

    def spawn(self, command):
        """Starts a command in the node's folder, where the files `pid` and `status` will describe the process."""
        script = shlex.quote(f"{command} & echo $! >pid; wait $!; echo $? >status")
        self.run(f"cd {self.dir}; rm -f status pid; setsid -f sh -c {script} >/dev/null 2>&1 </dev/null 3>&- 4>&- 5>&-")

    def start(self, *args, **options):
        self.launch(*args, **options)
        assert self.status() is None, self.log()

    def fails_to_start(self, *args, **options):
        """Returns the log of a start that must fail."""
        self.launch(*args, **options)
        assert self.status(), self.log()
        return self.log()

    def wait(self, condition):
        """Waits in one shell, which pauses with a builtin, because starting a process under emulation is slow."""
        assert "reached" in self.run(f"""cd {self.dir}; [ -p pause ] || mkfifo pause
            while ((SECONDS < {DEADLINE_S - 10})); do
                {condition} && echo reached && break
                read -t 0.5 <>pause
            done"""), condition

    def status(self):
        """Returns the exit status, or None while the daemon runs."""
        text = self.run(f"[ -s {self.dir}/status ] && echo $(<{self.dir}/status)").strip()
        return int(text) if text else None

    def log(self):
        return self.run(f'echo "$(<{self.dir}/log)"')

    def stop(self, signal="TERM"):
        self.run(f"cd {self.dir} && [ ! -e status ] && kill -{signal} $(<pid)")
        self.wait("[[ -s status ]]")
        status = self.status()
        assert status not in crashes.CAUSES, f"the node has crashed with {crashes.CAUSES[status]}\n{self.log()}"
        return status

    def metrics(self):
        """Returns each metric with its labels, and its sum over all labels. Names lose ringpost_ and _total."""
        with urllib.request.urlopen(f"{self.url}/metrics?all", timeout=DEADLINE_S) as response:
            text = response.read().decode()
        values = {}
        for name, labels, value in re.findall(r"^ringpost_(\w+?)(?:_total)?(\{.*\})? (\S+)$", text, re.M):
            values[name] = values.get(name, 0) + float(value)
            if labels:
                values[name + labels] = float(value)
        return values

    def wait_metric(self, name, condition):
        wait_for(f"{name} of node {self.index} has the expected value", lambda: condition(self.metrics().get(name, 0)))


def wait_linked(*nodes):
    for node in nodes:
        node.wait_metric("link_bundles_up", lambda n: n == 1)
        node.wait_metric("repl_peers_online", lambda n: n == 1)


def deliver(producer, consumer, sizes):
    """Puts random messages at one node, and receives and acknowledges each of them at the other."""
    queue, values = uuid.uuid4().hex, [os.urandom(size) for size in sizes]
    sender, receiver = Client(producer, DEADLINE_S), Client(consumer, DEADLINE_S)
    watch = Consumer(queue).start(consumer)
    wait_for("the producer's node knows the queue", lambda: sender.get(f"/q/{queue}"))
    for i, value in enumerate(values):
        sender.put(f"/q/{queue}/producer/m{i}", value)
    missing = set(values)
    while missing:
        event = watch.events.get(timeout=DEADLINE_S)
        if event.type == PUT:
            assert event.kv.value in values, f"a message of {len(event.kv.value)} bytes is damaged"
            receiver.delete(event.kv.key)
            missing.discard(event.kv.value)
    watch.disconnect()
    sender.channel.close()
    receiver.channel.close()


def exchange(inside, outside, sizes):
    """Delivers messages both ways, and proves with the guest port's byte counters that the NIC carried them.

    Messages fall back to gRPC while there is no link. An emulated guest can be too slow for the link's
    heartbeat, so a round in which a link went down proves nothing and is repeated.
    """
    for _ in range(5):
        wait_linked(inside, outside)
        before = inside.metrics()
        deliver(inside, outside, sizes)
        deliver(outside, inside, sizes)
        growth = {name: value - before.get(name, 0) for name, value in inside.metrics().items()}
        assert growth["port_nic_tx_errors"] == 0 and growth["port_tx_refused_drops"] == 0, growth
        if growth["link_downs"] == 0:
            assert min(growth["port_tx_bytes"], growth["port_rx_bytes"]) >= sum(sizes), growth
            return growth
    counters = {name: n for name, n in growth.items() if n and re.fullmatch(r"(port|net|tcp)_\w+", name)}
    raise AssertionError(f"the link went down in every round; the last round counted {counters}")


def wait_ping(*arguments):
    wait_for(f"ping {arguments} is answered", lambda: run("ping", "-c1", "-W3", *arguments, status=None).returncode == 0)


def print_network_state(guest, *nodes):
    """Shows where frames stop: the state of the guest's interfaces and bonds, and the nodes' counters."""
    print(guest.run("ip -details -stats link; grep -rhs . /proc/net/bonding", seconds=30))
    for node in nodes:
        counters = {name: value for name, value in node.metrics().items()
                    if value and re.fullmatch(r"(port|net|tcp|link)_\w+", name)}
        print(f"--- counters of node {node.index}\n{counters}")


@contextlib.contextmanager
def testbed(guest):
    """Yields a node for the guest, and a running node on the host. The guest's IOMMU must report no fault."""
    inside, outside = Node(guest.work, 1, guest), Node(guest.work, 2)
    try:
        # DPDK's af_packet driver is limited to an MTU of 1500, and its pcap driver is not.
        outside.start({"device": "net_pcap0,iface=vb", "mtu": 9000}, [inside], dpdk={"hugepages": "off"}, **SMALL)
        yield inside, outside
        assert not guest.dma_faults()
    except BaseException:
        print(guest.console())
        with contextlib.suppress(OSError):
            print(f"--- guest node\n{guest.run(f'tail -n 60 {inside.dir}/log', seconds=30)}")
            print_network_state(guest, inside, outside)
        raise
    finally:
        outside.stop("KILL")
