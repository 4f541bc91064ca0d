# SPDX-License-Identifier: Apache-2.0
"""Runs the pods of rendered Kubernetes manifests in namespaces, without Kubernetes.

The module imitates what a pod can observe: the command and the environment, the user and the capabilities, process
id 1, a read-only root, the volumes and their modes, /etc/hosts, the cluster's DNS, and the probes. The test decides
when a pod starts, which address the pod gets, and when DNS learns that address.
"""
import collections
import os
import pathlib
import re
import shutil
import signal
import socket
import struct
import subprocess
import threading
import urllib.error
import urllib.request

from harness import build
from harness.common import need, run, wait_until
from harness.namespaces import ip

DNS_ADDRESS = "10.97.0.1"
PATH = "/opt/ringpost:/usr/sbin:/usr/bin:/sbin:/bin"


def find(manifests, kind, name=None):
    """Returns the only object of a kind, or the object with a name."""
    found, = [m for m in manifests if m["kind"] == kind and name in (None, m["metadata"]["name"])]
    return found


class Dns:
    """Answers queries for the IPv4 addresses in `records`, and counts the queries of each client for each name."""

    def __init__(self):
        self.records, self.queries = {}, collections.Counter()
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((DNS_ADDRESS, 53))
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        while True:
            query, client = self.socket.recvfrom(512)
            labels, at = [], 12
            while query[at]:
                labels.append(query[at + 1:at + 1 + query[at]].decode())
                at += 1 + query[at]
            name = ".".join(labels)
            address, answer = self.records.get(name), b""
            if query[at + 1:at + 3] == b"\0\1":
                self.queries[client[0], name] += 1
                if address:
                    answer = struct.pack("!HHHIH", 0xc00c, 1, 1, 30, 4) + socket.inet_aton(address)
            header = struct.pack("!HHHHH", 0x8180 if address else 0x8183, 1, bool(answer), 0, 0)
            self.socket.sendto(query[:2] + header + query[12:at + 5] + answer, client)


class Pod:
    def __init__(self, kube, ordinal):
        self.kube, self.ordinal = kube, ordinal
        self.name = f"{kube.set['metadata']['name']}-{ordinal}"
        self.host = f"{self.name}.{kube.set['spec']['serviceName']}.{kube.domain}"
        self.dir = kube.dir / self.name
        self.dir.mkdir()
        self.address = self.process = self.spec = self.container = None

    def create(self, number):
        """Starts the pod from the current manifests, with a new network whose address ends in `number`."""
        self.spec = self.kube.set["spec"]["template"]["spec"]
        self.container, = self.spec["containers"]
        self.address = f"10.97.0.{number}"
        ip("netns", "add", self.name)
        # net1 has no kernel address. It stands for a device from a device plugin.
        for kind, (bridge, device) in enumerate((("pods", "eth0"), ("devices", "net1"))):
            outside = f"v{next(self.kube.serial)}"
            # The MAC address follows the IP address, so that no neighbour entry becomes stale.
            mac = f"02:00:00:00:{kind:02x}:{self.ordinal if kind else number:02x}"
            ip("link", "add", outside, "type", "veth", "peer", "name", device, "address", mac, "netns", self.name)
            ip("link", "set", outside, "master", bridge, "up")
            ip("-n", self.name, "link", "set", device, "up")
        ip("-n", self.name, "link", "set", "lo", "up")
        ip("-n", self.name, "addr", "add", f"{self.address}/24", "dev", "eth0")
        # The kubelet writes the pod's own name to /etc/hosts.
        (self.dir / "hosts").write_text(f"127.0.0.1 localhost\n{self.address} {self.host} {self.name}\n")
        (self.dir / "resolv.conf").write_text(f"search {self.kube.domain}\nnameserver {DNS_ADDRESS}\noptions ndots:5\n")
        for volume in self.spec["volumes"]:
            self.fill(volume)
        for claim in self.kube.set["spec"]["volumeClaimTemplates"]:
            self.attach(self.dir / claim["metadata"]["name"])
        self.start()

    def fill(self, volume):
        """Creates an emptyDir, or the files of a ConfigMap or a Secret, which are symbolic links."""
        path, files, mode = self.dir / volume["name"], {}, 0o644
        shutil.rmtree(path, ignore_errors=True)
        (path / "..data").mkdir(parents=True)
        path.chmod(0o777)
        if "configMap" in volume:
            files = find(self.kube.manifests, "ConfigMap", volume["configMap"]["name"])["data"]
        if "secret" in volume:
            files, mode = self.kube.secrets[volume["secret"]["secretName"]], volume["secret"].get("defaultMode", mode)
        for name, text in files.items():
            (path / "..data" / name).write_text(text)
            (path / "..data" / name).chmod(mode)
            os.chown(path / "..data" / name, 0, self.spec["securityContext"]["fsGroup"])
            (path / name).symlink_to(f"..data/{name}")

    def attach(self, path):
        """Gives a persistent volume to fsGroup. Some storage drivers do that on every mount."""
        (path / "lost+found").mkdir(parents=True, exist_ok=True)
        for file in (path, *path.rglob("*")):
            os.chown(file, -1, self.spec["securityContext"]["fsGroup"])
            file.chmod(file.stat().st_mode | (0o2770 if file.is_dir() else 0o660))

    def environment(self):
        fields = {"metadata.name": self.name}
        return {"PATH": PATH, **self.kube.device_variables,
                **{e["name"]: e["value"] if "value" in e else fields[e["valueFrom"]["fieldRef"]["fieldPath"]]
                   for e in self.container["env"]}}

    def as_user(self):
        """Returns the words that run a command with the container's user and capabilities."""
        user, capabilities = self.spec["securityContext"], self.container["securityContext"]["capabilities"]
        assert capabilities["drop"] == ["ALL"]
        return ["setpriv", f"--reuid={user['runAsUser']}", f"--regid={user['runAsGroup']}", f"--groups={user['fsGroup']}",
                "--no-new-privs", "--inh-caps=-all",
                "--bounding-set=-all" + "".join(f",+{c.lower()}" for c in capabilities.get("add", []))]

    def start(self):
        """Starts the container. A restart of the container keeps the pod's address and volumes."""
        root, env = self.kube.root, self.environment()
        mounts = [(self.dir / m["name"], m["mountPath"], m.get("readOnly")) for m in self.container["volumeMounts"]]
        mounts += [(self.dir / name, f"/etc/{name}", True) for name in ("hosts", "resolv.conf")]
        script = [f"mount --bind {root} {root}", f"mount -t proc proc {root}/proc", f"mount -t sysfs -o ro sysfs {root}/sys",
                  f"mount --rbind /dev {root}/dev"]
        for source, target, read_only in self.kube.programs + mounts:
            point = pathlib.Path(f"{root}{target}")
            point.parent.mkdir(parents=True, exist_ok=True)
            if source.is_dir():
                point.mkdir(exist_ok=True)
            else:
                point.touch()
            script.append(f"mount --bind {'-o ro' if read_only else ''} {source} {point}")
        if self.container["securityContext"]["readOnlyRootFilesystem"]:
            script.append(f"mount -o remount,bind,ro {root}")
        command = [re.sub(r"\$\(([^)]+)\)", lambda m: env.get(m[1], m[0]), word)
                   for word in self.container["command"] + self.container["args"]]
        with open(self.dir / "log", "ab") as log:
            self.process = subprocess.Popen(
                ["ip", "netns", "exec", self.name, "unshare", "--mount", "--pid", "--kill-child", "sh", "-ec",
                 "; ".join([*script, f'exec chroot {root} "$@"']), "sh", *self.as_user(), *command],
                env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def pid(self):
        return int(pathlib.Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text())

    def stop(self, sig):
        """Signals the container, and returns its exit status. The container must end within the grace period."""
        os.kill(self.pid(), sig)
        return self.process.wait(timeout=self.spec["terminationGracePeriodSeconds"])

    def delete(self, sig=signal.SIGTERM):
        status = self.stop(sig)
        ip("-n", self.name, "link", "del", "eth0")
        ip("-n", self.name, "link", "del", "net1")
        ip("netns", "del", self.name)
        self.address = self.process = None
        return status

    def run(self, *command, status=0):
        """Runs a command in the container, like `kubectl exec`, and returns the output."""
        return run("nsenter", f"--target={self.pid()}", "--mount", "--net", "--pid", "--root", "--wd", *self.as_user(),
                   *command, env=self.environment(), status=status).stdout

    def probe(self, kind):
        """Runs a probe of the manifest, such as "readiness". Returns whether it has passed, and the response."""
        get = self.container[kind + "Probe"]["httpGet"]
        port, = [p["containerPort"] for p in self.container["ports"] if p["name"] == get["port"]]
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
                    f"http://{self.address}:{port}{get['path']}", timeout=10) as response:
                return True, response.read().decode()
        except urllib.error.HTTPError as e:
            return False, e.read().decode()
        except OSError as e:
            return False, str(e)

    def wait(self, kind):
        """Waits until a probe passes. Fails at once if the container has exited."""
        wait_until(f"the {kind} probe of {self.name} passes",
                   lambda: self.process.poll() is not None or self.probe(kind)[0])
        assert self.process.poll() is None, f"{self.name} has exited with status {self.process.returncode}"


class Kube:
    """The pods of one StatefulSet. The caller needs a network namespace and a mount namespace of its own.

    `image` is a root file system, which gains mount points. Without an image, the programs of the build run with this
    host's /usr. `secrets` maps the name of each Secret to its files.
    """

    def __init__(self, folder, manifests, secrets, image=None):
        need("unshare", "nsenter", "setpriv")
        os.umask(0o022)
        self.dir = folder
        self.secrets, self.device_variables, self.pods = secrets, {}, []
        self.serial = iter(range(1000))
        self.root, self.programs = image, []
        if not image:
            self.borrow_host()
        for bridge in ("pods", "devices"):
            ip("link", "add", bridge, "address", "02:00:00:00:ff:01", "up", "type", "bridge")
        ip("addr", "add", f"{DNS_ADDRESS}/24", "dev", "pods")
        self.dns = Dns()
        self.apply(manifests)

    def borrow_host(self):
        self.root = self.dir / "root"
        for name in ("etc", "proc", "sys", "dev"):
            (self.root / name).mkdir(parents=True)
        for name in ("bin", "sbin", "lib", "lib64"):
            (self.root / name).symlink_to(f"usr/{name}")
        shutil.copy("/etc/ld.so.cache", self.root / "etc")
        (self.root / "etc/nsswitch.conf").write_text("hosts: files dns\n")
        self.programs = [(pathlib.Path("/usr"), "/usr", True)]
        self.programs += [(pathlib.Path(build.program(name)), f"/opt/ringpost/{name}", True)
                          for name in ("ringpostd", "ringpostctl")]

    def apply(self, manifests):
        """Replaces the manifests. Running pods keep theirs, new pods wait for create(), and surplus pods must have ended."""
        self.manifests, self.set = manifests, find(manifests, "StatefulSet")
        self.domain = f"{self.set['metadata']['namespace']}.svc.cluster.local"
        assert self.set["spec"]["podManagementPolicy"] == "Parallel"
        del self.pods[self.set["spec"]["replicas"]:]
        self.pods += [Pod(self, i) for i in range(len(self.pods), self.set["spec"]["replicas"])]

    def publish(self):
        """Updates DNS with the current addresses, by the rules of the headless Service."""
        service = find(self.manifests, "Service", self.set["spec"]["serviceName"])["spec"]
        assert service["clusterIP"] == "None"
        assert service["selector"].items() <= self.set["spec"]["template"]["metadata"]["labels"].items()
        self.dns.records = {p.host: p.address for p in self.pods
                            if p.address and (service.get("publishNotReadyAddresses") or p.probe("readiness")[0])}
