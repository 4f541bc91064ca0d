# SPDX-License-Identifier: Apache-2.0
"""Runs private Redis, ClickHouse, PostgreSQL and PgBouncer servers for the tests.

Each server has its own folder and its own port or socket. The test is skipped if a server is not installed.

    with ClickHouse() as ch:
        ch.query("CREATE TABLE t (a UInt32) ENGINE = MergeTree ORDER BY a")
"""
import ipaddress
import os
import pwd
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import urllib.error
import urllib.parse
import urllib.request

from harness.common import run, skip, wait_until
from harness.ports import free_port
from harness.toolchains import locked_cache, virtualenv


class Server:
    """The base class. A subclass provides command() and the readiness check answers()."""

    program = ""

    def __init__(self):
        self.dir = tempfile.mkdtemp(prefix="rp-server-")
        os.chmod(self.dir, 0o755)
        self.process = None
        self.log = os.path.join(self.dir, "log")

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *exc):
        self.kill()
        if exc[0]:
            with open(self.log, encoding="utf-8", errors="replace") as f:
                print(f"--- {self.program}\n{f.read()[-3000:]}")
        shutil.rmtree(self.dir, ignore_errors=True)

    def user(self):
        return None

    def as_user(self, command):
        """Return a command that runs as the server's user.

        Popen(user=...) would run fork handlers, and the handler of Debian 13's gRPC waits forever for open calls.
        """
        return ["setpriv", f"--reuid={self.user()}", *command] if self.user() else command

    def start(self):
        with open(self.log, "ab") as out:
            self.process = subprocess.Popen(
                self.as_user(self.command()), cwd=self.dir, stdin=subprocess.DEVNULL, stdout=out, stderr=out,
                start_new_session=True)

        wait_until(f"{self.program} is up", lambda: self.process.poll() is not None or self.answers())
        with open(self.log, encoding="utf-8", errors="replace") as f:
            assert self.process.poll() is None, f"{self.program} has exited: {f.read()[-3000:]}"

    def send(self, signo):
        self.process.send_signal(signo)

    def kill(self, signo=signal.SIGKILL):
        if self.process and self.process.poll() is None:
            self.process.send_signal(signal.SIGCONT)
            self.process.send_signal(signo)
            self.process.wait(timeout=60)
        self.process = None


class Redis(Server):
    program = "redis-server"

    def __init__(self):
        if not shutil.which(self.program):
            skip("redis-server is not installed")
        super().__init__()
        self.path = os.path.join(self.dir, "redis.sock")
        self.url = f"unix://{self.path}"

    def command(self):
        return [self.program, "--port", "0", "--unixsocket", self.path, "--dir", self.dir, "--save", "",
                "--appendonly", "yes", "--appendfsync", "no", "--daemonize", "no"]

    def answers(self):
        return self.ask("PING") == "PONG"

    def ask(self, *command):
        """Runs one Redis command and returns the reply. An error reply raises RuntimeError."""
        with socket.socket(socket.AF_UNIX) as s:
            s.settimeout(30)
            s.connect(self.path)
            parts = [c if isinstance(c, bytes) else str(c).encode() for c in command]
            s.sendall(b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(p), p) for p in parts))
            return self.read(s.makefile("rb"))

    def read(self, f):
        line = f.readline().rstrip(b"\r\n")
        kind, rest = line[:1], line[1:].decode()
        if kind == b"-":
            raise RuntimeError(rest)
        if kind == b":":
            return int(rest)
        if kind == b"$":
            if int(rest) < 0:
                return None
            return f.read(int(rest) + 2)[:-2].decode()
        if kind == b"*":
            return None if int(rest) < 0 else [self.read(f) for _ in range(int(rest))]
        return rest


CONFIG = """<?xml version="1.0"?>
<yandex>
  <logger><level>warning</level><console>1</console></logger>
  <http_port>{http}</http_port>
  <tcp_port>{tcp}</tcp_port>
  <listen_host>127.0.0.1</listen_host>
  <max_concurrent_queries>100</max_concurrent_queries>
  <path>{dir}/data/</path>
  <tmp_path>{dir}/tmp/</tmp_path>
  <users_config>users.xml</users_config>
  <default_profile>default</default_profile>
  <default_database>default</default_database>
  <mark_cache_size>67108864</mark_cache_size>
</yandex>
"""
USERS = """<?xml version="1.0"?>
<yandex>
  <profiles><default><max_memory_usage>2000000000</max_memory_usage></default></profiles>
  <users>
    <default><password></password><networks><ip>::/0</ip></networks>
      <profile>default</profile><quota>default</quota></default>
    <writer><password>p@ss:w/rd</password><networks><ip>::/0</ip></networks>
      <profile>default</profile><quota>default</quota></writer>
  </users>
  <quotas><default><interval><duration>3600</duration><queries>0</queries><errors>0</errors>
    <result_rows>0</result_rows><read_rows>0</read_rows><execution_time>0</execution_time>
  </interval></default></quotas>
</yandex>
"""


class ClickHouse(Server):
    program = "clickhouse-server"

    def __init__(self):
        found = shutil.which(self.program, path=os.environ.get("PATH", "") + ":/usr/sbin:/usr/bin")
        if not found:
            skip("clickhouse-server is not installed")
        super().__init__()
        self.found = found
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        for name, text in (("config.xml", CONFIG.format(http=self.port, tcp=free_port(), dir=self.dir)),
                           ("users.xml", USERS)):
            with open(os.path.join(self.dir, name), "w", encoding="utf-8") as f:
                f.write(text)

    def command(self):
        return [self.found, f"--config-file={self.dir}/config.xml"]

    def answers(self):
        return self.query("SELECT 1") == "1"

    def query(self, sql, data=b"", timeout=30):
        url = f"{self.url}/?{urllib.parse.urlencode({'query': sql})}"
        try:
            with urllib.request.urlopen(urllib.request.Request(url, data=data), timeout=timeout) as r:
                return r.read().decode().strip()
        except urllib.error.HTTPError as e:
            raise RuntimeError(e.read().decode()) from e


class CurrentClickHouse(ClickHouse):
    """A current engine, which Debian lacks, behind clickhouse_engine.py. The test needs the marker `downloads`."""

    program = "chDB"

    def __init__(self):
        # The dependencies serve only data frames.
        self.python = virtualenv("chdb", "--no-deps", "chdb-core==26.12.0", third_party=True)
        Server.__init__(self)
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"

    def command(self):
        return [self.python, "-I", os.path.join(os.path.dirname(__file__), "clickhouse_engine.py"), f"{self.dir}/data",
                str(self.port)]


class Postgres(Server):
    """A server, which is a streaming standby if `primary` is another server."""

    program = "postgres"

    def __init__(self, primary=None):
        found = shutil.which("initdb")
        if not found:
            base = "/usr/lib/postgresql"
            for version in sorted(os.listdir(base) if os.path.isdir(base) else [], key=float, reverse=True):
                if os.path.exists(f"{base}/{version}/bin/initdb"):
                    found = f"{base}/{version}/bin/initdb"
                    break
        if not found:
            skip("PostgreSQL is not installed")
        super().__init__()
        self.bin = os.path.dirname(os.path.realpath(found))
        self.data = os.path.join(self.dir, "data")
        if self.user():
            shutil.chown(self.dir, self.user())
        if primary:
            run(*self.as_user([f"{self.bin}/pg_basebackup", "-d", primary.url, "-D", self.data, "-R", "-c", "fast", "-N"]),
                cwd=self.dir)
        else:
            self.create_data()
        # A loopback address of its own lets the server keep the default port.
        self.host_number = (0x7f800000 if primary else 0x7f400000) + os.getpid()
        self.host = str(ipaddress.ip_address(self.host_number))
        self.url = f"host={self.dir} port=5432 user=postgres dbname=postgres connect_timeout=5"

    def create_data(self):
        """Creates an empty database. Only the first test runs initdb, which takes most of a short test's time."""
        with locked_cache(f"postgres-{os.getuid()}-{int(os.path.getmtime(f'{self.bin}/initdb'))}") as cache:
            if (cache / "data").exists():
                run("cp", "-a", cache / "data", self.data)
                return
            run(*self.as_user([f"{self.bin}/initdb", "-D", self.data, "-U", "postgres", "-A", "trust", "--no-sync",
                               "-E", "UTF8", "--no-locale"]), cwd=self.dir)
            run("cp", "-aT", self.data, cache / "incomplete")
            (cache / "incomplete").rename(cache / "data")

    def user(self):
        """Returns the uid for the server if the test runs as root, because PostgreSQL refuses to run as root."""
        if os.getuid() != 0:
            return None
        for name in ("postgres", "nobody"):
            try:
                return pwd.getpwnam(name).pw_uid
            except KeyError:
                continue
        return None

    def command(self):
        return [f"{self.bin}/postgres", "-D", self.data, "-k", self.dir, "-h", self.host,
                "-c", "fsync=off", "-c", "shared_buffers=32MB"]

    def answers(self):
        return self.query("select 1") == "1"

    def query(self, sql, url=None):
        r = subprocess.run([f"{self.bin}/psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-d", url or self.url,
                            "-c", sql], capture_output=True, text=True, timeout=60, check=False)
        if r.returncode != 0:
            raise RuntimeError(r.stderr)
        return r.stdout.strip()


class PgBouncer(Server):
    """A pooler in transaction mode, whose clients share `sessions` sessions of a PostgreSQL server."""

    program = "pgbouncer"

    def __init__(self, postgres, sessions=4):
        self.found = shutil.which(self.program, path=os.environ.get("PATH", "") + ":/usr/sbin")
        if not self.found:
            skip("pgbouncer is not installed")
        super().__init__()
        self.postgres = postgres
        self.port = free_port()
        self.url = f"host=127.0.0.1 port={self.port} user=postgres dbname=postgres"
        config = (f"[databases]\npostgres = host={postgres.host}\n"
                  f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {self.port}\nunix_socket_dir =\n"
                  f"auth_type = trust\nauth_file = users\npool_mode = transaction\ndefault_pool_size = {sessions}\n")
        for name, text in (("pgbouncer.ini", config), ("users", '"postgres" ""\n')):
            with open(os.path.join(self.dir, name), "w", encoding="utf-8") as f:
                f.write(text)
                os.fchmod(f.fileno(), 0o644)

    def user(self):
        return self.postgres.user()

    def command(self):
        return [self.found, "pgbouncer.ini"]

    def answers(self):
        return self.query("select 1") == "1"

    def query(self, sql):
        return self.postgres.query(sql, self.url)


class Proxy:
    """A TCP proxy that can lose responses and delay requests.

    While `lose` is positive, the proxy closes the connection instead of forwarding the response to a request that
    contains `match`. The server has executed that request by then.

    After delay(), the next request with `match` waits until `released` is set, even if its client has gone by then.
    """

    def __init__(self, port, match=b"", host="127.0.0.1"):
        self.target, self.match = (host, port), match
        self.delays = threading.Semaphore(0)
        self.delaying, self.released = threading.Event(), threading.Event()
        self.lose = 0
        self.lost = 0
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def delay(self):
        self.delays.release()

    def accept(self):
        while True:
            try:
                client, _ = self.listener.accept()
            except OSError:
                return
            threading.Thread(target=self.serve, args=(client,), daemon=True).start()

    def serve(self, client):
        asked = bytearray()
        try:
            server = socket.create_connection(self.target)
        except OSError:
            client.close()
            return

        def up():
            try:
                while data := client.recv(65536):
                    if self.match and len(asked) < 1 << 20:
                        asked.extend(data)
                    if self.match in data and self.delays.acquire(blocking=False):
                        self.delaying.set()
                        self.released.wait()
                    server.sendall(data)
            except OSError:
                pass
            finally:
                try:
                    server.shutdown(socket.SHUT_WR)
                except OSError:
                    pass
        threading.Thread(target=up, daemon=True).start()
        try:
            while data := server.recv(65536):
                if self.lose > 0 and self.match in asked:
                    self.lose -= 1
                    self.lost += 1
                    break
                asked.clear()
                client.sendall(data)
        except OSError:
            pass
        for s in (client, server):
            try:
                s.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass
            s.close()

    def close(self):
        self.listener.close()
