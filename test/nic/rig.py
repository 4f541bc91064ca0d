# SPDX-License-Identifier: Apache-2.0
"""A QEMU guest with emulated PCI NICs behind an IOMMU, and Ringpost nodes inside and outside it.

The guest boots Debian's kernel and mounts the host's root read-only, so it runs the programs of
this build. The test runs in a network namespace of its own, which has two bridges:

    mgmt  10.90.0.1/24               the guests' kernel NICs: gRPC, and a shell on port 2222
    wire  10.91.0.1/24, fd91::1/64   the NICs under test, and the port of a node on the host
"""
import concurrent.futures
import contextlib
import dataclasses
import fcntl
import glob
import json
import lzma
import os
import pathlib
import re
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
import uuid

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "integration/harness"))
from cluster import need, skip  # noqa: E402

# Emulation on a loaded machine is very slow. A test only ever waits this long when it fails.
DEADLINE_S = 600
CLUSTER = "7b1d0c52-5f0e-4a53-8a40-3c6d2e9f1a77"
MODULES = ["virtio_pci", "virtio_net", "9pnet_virtio", "9p", "vfio_iommu_type1", "vfio-pci", "bonding", "bridge"]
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
began = time.monotonic()


def say(text):
    print(f"[{time.monotonic() - began:6.1f} s] {text}", flush=True)


def sh(script, check=True):
    """Runs a bash script on the host and returns its output."""
    r = subprocess.run(["bash", "-ec" if check else "-c", script], text=True, stdin=subprocess.DEVNULL,
                       stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=DEADLINE_S, check=False)
    assert not check or r.returncode == 0, f"{script}\n{r.stdout}"
    return r.stdout


def wait_for(what, condition):
    """Waits until condition() is true. A network error counts as false."""
    end = time.monotonic() + DEADLINE_S
    while time.monotonic() < end:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(0.5)
    raise AssertionError(f"timed out after {DEADLINE_S} s waiting until {what}")


def fetch_kernel():
    """Unpacks this release's kernel package into the user's cache, without installing it."""
    package = re.search(r"Depends: (linux-image-\S+)", sh("apt-cache depends linux-image-amd64")).group(1)
    cache = pathlib.Path(os.environ.get("XDG_CACHE_HOME", pathlib.Path.home() / ".cache")) / "ringpost"
    root = cache / package
    cache.mkdir(parents=True, exist_ok=True)
    with open(cache / "lock", "w", encoding="ascii") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not root.exists():
            say(f"downloading {package} into {cache}")
            with tempfile.TemporaryDirectory(dir=cache) as work:
                sh(f"""cd {work}; apt-get download {package}; dpkg-deb -x *.deb root
                       [ -e root/lib ] || ln -s usr/lib root/lib
                       depmod -b root $(ls root/lib/modules); mv root {root}""")
    return root


def enter():
    """Skips the test if it cannot run here, and otherwise moves it into a new network namespace."""
    if "RP_GUEST_KERNEL" not in os.environ:
        need("qemu-system-x86_64", "busybox", "depmod", "ethtool", "ping", "apt-get")
        if os.geteuid() != 0 or not os.path.exists("/dev/net/tun") or os.uname().machine != "x86_64":
            skip("the guest needs root, /dev/net/tun and an x86-64 host")
        os.environ["RP_GUEST_KERNEL"] = str(fetch_kernel())
        os.environ.pop("MALLOC_PERTURB_", None)
        os.execvp("unshare", ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc",
                              sys.executable, *sys.argv])
    # The kernel must finish checksums and segmentation before a frame reaches the host node's port.
    sh("""ip link set lo up
          for b in mgmt wire; do ip link add $b type bridge mcast_snooping 0; ip link set $b up; done
          ip link set mgmt address 02:00:00:00:90:01; ip addr add 10.90.0.1/24 dev mgmt
          ip link set wire address 02:00:00:00:91:01; ip addr add 10.91.0.1/24 dev wire
          ip addr add fd91::1/64 dev wire nodad
          ip link add va mtu 9000 type veth peer name vb mtu 9000; ip link set va master wire
          ethtool -K va tx off tso off gso off; ethtool -K wire tx off
          ip link set vb addrgenmode none arp off; ip link set va up; ip link set vb up""")


def write_initramfs(path, kernel, init, modules):
    """Writes a cpio archive with busybox, the modules in the order of their dependencies, and init."""
    version = os.listdir(f"{kernel}/lib/modules")[0]
    listed = sh(f"modprobe -C /dev/null -d {kernel} -S {version} --show-depends -a {' '.join(modules)}")
    files = {"init": init.encode(), "busybox": pathlib.Path(shutil.which("busybox")).read_bytes()}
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
        if nic.model == "virtio-net-pci":
            device += ",disable-legacy=on,iommu_platform=on,speed=10000,duplex=full"
            device += f",mq=on,rss=on,vectors={2 * nic.queues + 2}" if nic.queues > 1 else ""
        return ["-netdev", netdev, "-device", f"{device},id=nic{i},netdev={name},romfile=,addr=0x1{i},mac={self.mac(i)}"]

    def boot(self, nics, cpus=2, memory_mib=2048, kernel_args="hugepages=512", init=INIT, modules=MODULES,
             qemu_args=()):
        self.nics = nics
        kernel, files = os.environ["RP_GUEST_KERNEL"], f"{self.work}/guest{self.n}"
        write_initramfs(f"{files}.cpio", kernel, init, modules)
        # Without iommu=pt every device is translated, so a wrong DMA address always causes a fault.
        args = ["qemu-system-x86_64", "-M", "q35,kernel-irqchip=split", "-accel", "tcg", "-cpu", "max",
                "-smp", str(cpus), "-m", str(memory_mib), "-nodefaults", "-display", "none", "-no-reboot",
                "-serial", f"file:{files}.console", "-monitor", f"unix:{files}.monitor,server=on,wait=off",
                "-kernel", glob.glob(f"{kernel}/boot/vmlinuz-*")[0], "-initrd", f"{files}.cpio",
                "-append", "console=ttyS0 quiet panic=-1 mitigations=off no_timer_check tsc=reliable "
                f"intel_iommu=on rig_ip={self.ip} {kernel_args}",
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
        say(f"guest {self.n} has booted")

    def console(self):
        return sh(f"tail -n 30 {self.work}/guest{self.n}.log {self.work}/guest{self.n}.console", check=False)

    def run(self, script, seconds=DEADLINE_S):
        """Runs a bash script in the guest's /run and returns its output."""
        with socket.create_connection((self.ip, 2222), seconds) as s:
            s.sendall(f"export PATH=/usr/sbin:/usr/bin:/sbin:/bin; cd /run; {{\n{script}\n}} 2>&1 </dev/null; exit\n"
                      .encode())
            return b"".join(iter(lambda: s.recv(65536), b"")).decode(errors="replace")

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

    def hide_unused_drivers(self):
        """Saves most of a node's start time under emulation, where EAL loads about 200 plugins."""
        self.run("""plugins=$(echo /usr/lib/*/dpdk/pmds-*); mkdir all used; mount --bind $plugins all
            for p in bus_pci bus_vdev mempool_ring mempool_stack net_e1000 net_virtio net_vmxnet3 net_bond net_ring net_vhost
            do ln -s /run/all/librte_$p.so* used/; done; mount --bind used $plugins""")

    def dma_faults(self):
        """Returns the IOMMU's fault reports.

        DPDK's vmxnet3 driver sends two commands before it tells the device where its shared area is, so
        QEMU's device reads address 0 at each start. Only those reads are left out.
        """
        faults = self.run("dmesg | grep 'DMAR.*fault addr'").splitlines()
        if any(nic.model == "vmxnet3" for nic in self.nics):
            faults = [f for f in faults if not re.search(r"DMA Read.* fault addr (0x)?0 ", f)]
        return faults

    def stop(self):
        if self.process:
            self.process.kill()
            self.process.wait()


class Node:
    """Node k, in a guest or on the host. Its port has only the address 10.91.0.1k, unless the test gives it others."""

    def __init__(self, apps, work, k, guest=None):
        self.k, self.daemon = k, os.path.abspath(f"{apps}/ringpostd/ringpostd")
        self.run = guest.run if guest else lambda script: sh(script, check=False)
        self.host, self.port = guest.ip if guest else "10.90.0.1", 2400 + k
        self.url = f"http://{self.host}:{self.port}"
        self.dir = f"/run/n{k}" if guest else f"{work}/n{k}"

    def launch(self, port, peers=(), prefix="", **options):
        """Starts the daemon. All options that are not needed to join the cluster keep their defaults."""
        if not {"ipv4", "ipv6"} & port.keys():
            port = {**port, "ipv4": f"10.91.0.1{self.k}/24"}
        config = {"node": f"0000000{self.k}-1111-4222-8333-444455556666", "cluster": CLUSTER,
                  "listen_client_urls": self.url, "initial_advertise_peer_urls": [n.url for n in (self, *peers)],
                  "ports": [port], **options}
        command = f"{prefix} {self.daemon} --config config.yml >log 2>&1 & echo $! >pid; wait $!; echo $? >status"
        self.run(f"""mkdir -p {self.dir}; cd {self.dir}; rm -f status pid log
                     echo {shlex.quote(json.dumps(config))} >config.yml
                     setsid -f sh -c {shlex.quote(command)} >/dev/null 2>&1 </dev/null 3>&- 4>&- 5>&-""")

    def start(self, *args, **options):
        self.launch(*args, **options)
        self.wait('[[ -s status || $(<log) == *"clients on port"* ]]')
        assert self.status() is None, self.log()
        say(f"node {self.k} has started")

    def fails_to_start(self, *args, **options):
        """Returns the log of a start that must fail."""
        self.launch(*args, **options)
        self.wait('[[ -s status || $(<log) == *"clients on port"* ]]')
        assert self.status(), self.log()
        return self.log()

    def wait(self, condition):
        """Waits in one shell, because starting a process under emulation is slow."""
        assert "reached" in self.run(f"""cd {self.dir}
            while ((SECONDS < {DEADLINE_S - 10})); do {condition} && echo reached && break; sleep 0.5; done"""), condition

    def status(self):
        """Returns the exit status, or None while the daemon runs."""
        text = self.run(f"[ -s {self.dir}/status ] && echo $(<{self.dir}/status)").strip()
        return int(text) if text else None

    def log(self):
        return self.run(f"cat {self.dir}/log")

    def stop(self, signal="TERM"):
        self.run(f"cd {self.dir} && [ ! -e status ] && kill -{signal} $(<pid)")
        self.wait("[[ -s status ]]")
        return self.status()

    def metrics(self):
        """Returns each metric with its labels, and its sum over all labels. Names lose ringpost_ and _total."""
        with urllib.request.urlopen(f"{self.url}/metrics", timeout=DEADLINE_S) as response:
            text = response.read().decode()
        values = {}
        for name, labels, value in re.findall(r"^ringpost_(\w+?)(?:_total)?(\{.*\})? (\S+)$", text, re.M):
            values[name] = values.get(name, 0) + float(value)
            if labels:
                values[name + labels] = float(value)
        return values

    def wait_metric(self, name, condition):
        wait_for(f"{name} of node {self.k} has the expected value", lambda: condition(self.metrics().get(name, 0)))


def wait_linked(*nodes):
    for node in nodes:
        node.wait_metric("link_bundles_up", lambda n: n == 1)
        node.wait_metric("repl_peers_online", lambda n: n == 1)


def etcd_client(node):
    """Returns a client, which the caller must close.

    The watch thread of an open client reconnects to a stopped node in a loop. Each attempt starts a thread, which can
    crash Python while the test exits. After a close, the watch thread ends with a ValueError.
    """
    import etcd3
    threading.excepthook = lambda e: (
        e.exc_type is ValueError and e.thread.name.startswith("etcd3_watch") or threading.__excepthook__(e))
    return etcd3.client(node.host, node.port, timeout=DEADLINE_S)


def deliver(producer, consumer, sizes):
    """Puts random messages at one node, and receives and acknowledges each of them at the other."""
    import etcd3
    queue, values = f"/q/{uuid.uuid4().hex}", [os.urandom(size) for size in sizes]
    missing, complete = set(values), threading.Event()

    def receive(response):
        for event in getattr(response, "events", ()):
            if isinstance(event, etcd3.events.PutEvent):
                pool.submit(get.delete, event.key)
                missing.discard(event.value)
        if not missing:
            complete.set()

    with etcd_client(producer) as put, etcd_client(consumer) as get, concurrent.futures.ThreadPoolExecutor(4) as pool:
        get.add_watch_callback(f"{queue}/consumer/{uuid.uuid4()}", receive)
        wait_for("the producer's node knows the queue", lambda: put.get(queue)[0])
        for i, value in enumerate(values):
            put.put(f"{queue}/producer/m{i}", value)
        assert complete.wait(DEADLINE_S), f"messages of {sorted(map(len, missing))} bytes did not arrive intact"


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
        say("a link went down during this round: " + str(
            {name: n for name, n in growth.items() if n and re.fullmatch(r"(port|net|tcp)_\w+", name)}))
    raise AssertionError("the link went down in every round")


@contextlib.contextmanager
def testbed(apps):
    """Yields a guest that has not booted yet, a node for it, and a running node on the host."""
    enter()
    with tempfile.TemporaryDirectory(prefix="ringpost-nic-") as work:
        guest = Guest(work)
        inside, outside = Node(apps, work, 1, guest), Node(apps, work, 2)
        try:
            # DPDK's af_packet driver is limited to an MTU of 1500, and its pcap driver is not.
            outside.start({"device": "net_pcap0,iface=vb", "mtu": 9000}, [inside], dpdk={"hugepages": "off"})
            yield guest, inside, outside
            faults = guest.dma_faults()
            assert not faults, faults
        except BaseException:
            print(f"--- host node\n{outside.log()[-3000:]}\n--- console\n{guest.console()}")
            with contextlib.suppress(OSError):
                print(f"--- guest node\n{guest.run(f'tail -n 60 {inside.dir}/log', seconds=30)}")
            raise
        finally:
            guest.stop()
            outside.stop("KILL")
