# SPDX-License-Identifier: Apache-2.0
"""The cluster of the operator's path: three members and an edge node, with Raft, TLS, logins, two shards and DPDK ports.

    create_network()
    cluster = start(Appliances(tmp_path, by_name=True))
    for host in cluster.hosts:
        host.release = another_build_folder
        host.restart()

The nodes run with the files of `ringpostctl init`, in which only the directories change. All edge nodes share their
files, so the edge node's port is appended, as by its operator. The test is the admin machine,
and has the two bridges that nic/rig.py has too, so a host can also be a QEMU guest:

    mgmt  10.90.0.1/24   the kernels' NICs, which carry Raft, the gRPC fallback and the clients of Host.nats_url
    wire  10.91.0.1/24   the DPDK ports, which carry the links and the clients of Host.port_url
"""
import base64
import collections
import contextlib
import glob
import json
import re
import signal
import ssl
import subprocess
import urllib.request

from harness import build, volumes
from harness.common import WAIT_S, need, run, wait_until
from harness.namespaces import Namespace, enter_new_network, only_drivers, sh

# The application's login, which may use the queues whose names start with "shop-".
USER, PASSWORD = "shop", "s3cr3t-pw"
# With the defaults, a put has 6 s to reach its queue. A busy test machine can need longer for 8 MiB.
PATIENCE = {"links-dead-after-ms": 10000, "election-timeout": 3000, "queues-resume-ms": 30000}


def create_network():
    """Moves the test to a new network with the two bridges. The test can then download nothing."""
    enter_new_network()
    sh("""for b in mgmt wire; do ip link add $b up type bridge mcast_snooping 0; done
          ip link set mgmt address 02:00:00:00:90:01; ip addr add 10.90.0.1/24 dev mgmt
          ip link set wire address 02:00:00:00:91:01; ip addr add 10.91.0.1/24 dev wire""")
    if glob.glob("/usr/lib/*/dpdk/pmds-*"):
        sh(only_drivers("net_af_packet"))


class Host:
    """Host n is a network namespace with the address 10.90.0.1n. Its port has the address 10.91.0.1n.

    The next start uses the programs of the build folder `release`, appends `options` to the configuration, and has the
    flags in `machine` and `flags`.
    """

    def __init__(self, cluster, n, is_edge=False):
        self.cluster, self.n, self.is_edge = cluster, n, is_edge
        self.name, self.address = f"node{n}.example.com", f"10.90.0.1{n}"
        self.url_host = "127.0.0.1" if is_edge else self.name if cluster.by_name else self.address
        self.nats_url = f"tls://{self.url_host}:4222"
        self.port_name, self.port_address = f"port{n}.example.com", f"10.91.0.1{n}"
        self.port_url = f"tls://{self.port_name if cluster.by_name else self.port_address}:4222"
        self.files = cluster.folder / ("edge" if is_edge else f"hosts/{self.name}")
        self.home = cluster.work / f"host{n}"
        self.release = cluster.release
        self.device, self.options = "net_af_packet0,iface=nic", {}
        self.machine = {"shards-cpus": "0,1", "dpdk-hugepages": "off"}
        self.flags = dict(PATIENCE)
        # The doctor warns about a data directory on tmpfs, so a test that expects no warning needs a real file system.
        self.has_data_volume = False
        self.space, self.process = Namespace(n), None

    # ---- the machine, which a subclass may replace ----

    def power_on(self, stack):
        # The speed of the machine's disk must not decide a test. The log stays outside, for the report of a failure.
        run("mount", "--mkdir", "-t", "tmpfs", "disk", self.home / "disk")
        stack.callback(run, "umount", "--lazy", self.home / "disk")
        if self.has_data_volume:
            volumes.create(self.home / "disk/data", "ext4", 4096)
        stack.enter_context(self.space)
        for bridge, interface in ("mgmt", "eth"), ("wire", "nic"):
            sh(f"ip link add {bridge}{self.n} master {bridge} up type veth peer name {interface} netns {self.space.name}")
        # The kernel must finish the checksums and the segmentation of a guest's frames.
        sh(f"ethtool -K wire{self.n} tx off tso off gso off")
        self.space.sh(f"""ip addr add {self.address}/24 dev eth; ip link set eth up
                          ip link set nic addrgenmode none arp off up""")

    def plug(self, is_plugged):
        """Connects or cuts the cable of the port."""
        sh(f"ip link set wire{self.n} {'up' if is_plugged else 'down'}")

    def start(self):
        (self.home / "ringpost.yml").write_text(self.configuration())
        named = ["unshare", "--uts", "sh", "-c", 'hostname $0; exec "$@"', self.name]
        with open(self.home / "log", "ab") as log:
            self.process = subprocess.Popen([*self.space.prefix, *named, *self.command()], stdin=subprocess.DEVNULL,
                                            stdout=log, stderr=log)

    def stop(self, sig=signal.SIGTERM):
        """Returns the exit status."""
        self.process.send_signal(sig)
        return self.process.wait(2 * self.cluster.wait_s)

    def run(self, *words):
        return self.space.run(*words, timeout=2 * self.cluster.wait_s).stdout

    def log(self):
        return (self.home / "log").read_text(errors="replace")

    # ---- the node ----

    def init_argument(self, with_port):
        if self.cluster.by_name:
            host, port = self.name, f"{self.port_name}={self.port_address}"
        else:
            host, port = f"{self.name}={self.address}", self.port_address
        return f"{host},{port}/24,device={self.device}" if with_port else host

    def add_port_by_hand(self):
        self.options["ports"] = [{"device": self.device, "ipv4": f"{self.port_address}/24"}]

    def configuration(self):
        text = (self.files / "ringpost.yml").read_text()
        own_folders = {"/run/ringpost": self.home / "disk", "/var/lib/ringpost": self.home / "disk/data",
                       "/etc/ringpost": self.files}
        for folder, own in own_folders.items():
            text = text.replace(folder, str(own))
        return text + "".join(f"{name}: {json.dumps(value)}\n" for name, value in self.options.items())

    def command(self):
        return [f"{self.release}/app/ringpostd/ringpostd", f"--config={self.home}/ringpost.yml",
                f"--admin-socket={self.home}/admin.sock",
                *(f"--{name}={value}" for name, value in (self.machine | self.flags).items())]

    def ctl(self, *words):
        """Runs ringpostctl as the host's root, and returns the output."""
        return self.run(f"{self.release}/app/ringpostctl/ringpostctl", "--endpoints", f"unix:{self.home}/admin.sock",
                        f"--command-timeout={self.cluster.wait_s}s", *words)

    def fetch(self, path, **headers):
        context = ssl.create_default_context(cafile=self.cluster.ca)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
        request = urllib.request.Request(f"https://{self.url_host}:2379{path}", headers=headers)
        with self.space.inside() if self.is_edge else contextlib.nullcontext():
            with opener.open(request, timeout=self.cluster.wait_s) as response:
                return response.read().decode()

    def stats(self):
        """Returns the sum of each metric over its labels. Names lose ringpost_ and _total."""
        sums = collections.Counter()
        login = base64.b64encode(b"prometheus:" + (self.cluster.folder / "metrics-password").read_bytes().strip())
        page = self.fetch("/metrics?all", Authorization=f"Basic {login.decode()}")
        for name, value in re.findall(r"^ringpost_(\w+)(?:\{.*\})? (\S+)$", page, re.M):
            sums[name.removesuffix("_total")] += float(value)
        return dict(sums)

    def restart(self):
        """Takes one turn of the operator's loop, which ends as soon as the node serves clients."""
        self.ctl("drain")
        self.ctl("safe-to-stop")
        self.restart_service()

    def restart_service(self):
        """Acts as `systemctl restart`."""
        assert self.stop() == 0
        starts = self.log().count("ready: ")
        self.start()
        self.cluster.wait(f"{self.name} is ready", lambda: self.log().count("ready: ") > starts)


class Appliances:
    """The hosts run until the `with` block ends. `release` is the build folder whose programs create the cluster.

    With `first_joins`, the other members found the cluster, and a second `init` adds the first member.
    `ports` is "init", "by hand" for ports that carry only the links and that `init` does not know, or None.
    first_host(cluster) returns the first member, if that is a subclass of Host.
    """

    def __init__(self, work, by_name=False, release=None, wait_s=2 * WAIT_S, first_joins=False, ports="init",
                 first_host=None):
        need("etcdctl", "ethtool", "unshare", "hostname")
        self.work, self.by_name, self.release, self.wait_s = work, by_name, release or build.folder(), wait_s
        self.folder = work / "ringpost-cluster"
        self.ca = str(self.folder / "ca.pem")
        self.members, self.edge = [Host(self, n) for n in (1, 2, 3)], Host(self, 4, is_edge=True)
        if first_host:
            self.members[0] = first_host(self)
        for host in {"init": [self.edge], "by hand": self.hosts, None: []}[ports]:
            host.add_port_by_hand()
        hosts = [host.init_argument(ports == "init") for host in self.members]
        for group in [hosts[1:], hosts[:1]] if first_joins else [hosts]:
            run(f"{self.release}/app/ringpostctl/ringpostctl", "init", "--dir", self.folder, *group)

    @property
    def hosts(self):
        return [*self.members, self.edge]

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            if self.by_name:
                names = "".join(f"{host.address} {host.name}\n{host.port_address} {host.port_name}\n" for host in self.members)
                (self.work / "hosts").write_text(f"127.0.0.1 localhost\n{names}")
                run("mount", "--bind", self.work / "hosts", "/etc/hosts")
            for host in reversed(self.hosts):
                host.power_on(stack)
                host.start()
                stack.callback(host.stop, signal.SIGKILL)
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *exception):
        self.stack.close()

    def wait(self, what, condition):
        return wait_until(what, condition, self.wait_s, pause_max_s=0.5)

    def admin_command(self, *words):
        """Returns the command that runs etcdctl or ringpostctl with the file `env`."""
        return ["sh", "-c", '. "$0"; exec "$@"', self.folder / "env", *words, f"--command-timeout={self.wait_s}s"]

    def admin(self, *words, **options):
        """Runs admin_command(), and returns the output."""
        return run(*self.admin_command(*words), timeout=2 * self.wait_s, **options).stdout

    def ctl(self, *words, **options):
        return self.admin(f"{self.release}/app/ringpostctl/ringpostctl", *words, **options)

    def join(self):
        """Waits until the new cluster is healthy, and adds the application's login."""
        self.wait_healthy()
        for command in (f"user add {USER}:{PASSWORD}", f"role add {USER}", f"user grant-role {USER} {USER}",
                        f"role grant-permission {USER} readwrite /q/shop- --prefix"):
            self.admin("etcdctl", f"--dial-timeout={self.wait_s}s", *command.split())
        for host in self.hosts:
            self.wait(f"{host.name} knows the login", lambda: self.read_as_user(host))

    def read_as_user(self, host):
        return run(*(host.space.prefix if host.is_edge else ()), "etcdctl", f"--endpoints=https://{host.url_host}:2379",
                   f"--cacert={self.ca}", f"--user={USER}:{PASSWORD}", f"--dial-timeout={WAIT_S}s", "get", "/q/shop-")

    def wait_healthy(self):
        """Waits until all nodes are ready, and all their streams use links."""
        def is_healthy(host):
            stats = host.stats()
            assert (stats["link_bundles_up"], stats["repl_peers_online"], stats["stream_on_fallback"]) == (3, 3, 0)
            return host.fetch("/readyz")

        for host in self.hosts:
            self.wait(f"{host.name} is ready and linked", lambda: is_healthy(host))

    def wait_copies(self):
        """Waits until all copies of the durable queues are in sync."""
        self.wait("the copies are in sync",
                  lambda: {queue["state"] for queue in json.loads(self.ctl("copies", "-j"))["queues"]} == {"ok"})

    def growth(self, action):
        """Calls action(), and returns how much each metric of each host has grown meanwhile."""
        before = {host: host.stats() for host in self.hosts}
        action()
        return {host: {name: value - before[host].get(name, 0) for name, value in host.stats().items()} for host in self.hosts}
