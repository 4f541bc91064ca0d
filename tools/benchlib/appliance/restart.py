# SPDX-License-Identifier: Apache-2.0
"""Restarts a server under 5,000 TLS clients, and measures their return.

A server with 5,000 TLS clients gets SIGTERM, and starts again at once. The time counts from the signal until the last client is
back, and a run fails if any client stays away. An SDK client logs in as one of 20 users, and is back when one of its jobs has
succeeded. A stock client is nats.go without a login, which first waits for 2 to 3 s. Both servers use a P-256 certificate and
X25519, and allow 10 s for a handshake.
"""
import contextlib
import subprocess
import tempfile
import time
import typing
from pathlib import Path

from harness.certificates import Authority
from harness.common import wait_until, write_private
from harness.namespaces import Namespace
from harness.users import PASSWORD, User

from .. import common, systems
from ..results import Figure

TITLE = 'Clients return after a restart'
CLIENTS, USERS = 5000, 20
SMOKE_CLIENTS, SMOKE_USERS = 40, 2
NATS_PORT = 4222
# Other benchmarks stop their nodes without a grace period.
DEFAULT_OPTIONS = '{}'
PORT_ADDRESS, CLIENT_ADDRESS = '10.77.0.1', '10.77.0.9'


def add_cable(space):
    """Creates the interface `port` for the node, and its other end for the kernel's clients."""
    space.ip('link', 'add', 'name', 'port', 'type', 'veth', 'peer', 'name', 'clients')
    space.ip('address', 'add', f'{CLIENT_ADDRESS}/24', 'dev', 'clients')
    for interface in ('port', 'clients'):
        space.ip('link', 'set', 'dev', interface, 'addrgenmode', 'none')
        space.ip('link', 'set', 'dev', interface, 'up')
    # The port verifies checksums, so the kernel must not leave them to a device.
    space.run('ethtool', '-K', 'clients', 'tx', 'off')


class Way(typing.NamedTuple):
    text: str
    library: str
    has_port: bool = False

    @property
    def address(self):
        return f'{PORT_ADDRESS if self.has_port else "127.0.0.1"}:{NATS_PORT}'


WAYS = {
    'sdk': Way('SDK clients with passwords, on kernel sockets', 'ringpost'),
    'sdk-port': Way('SDK clients with passwords, on the port', 'ringpost', has_port=True),
    'stock': Way('stock clients, Ringpost on kernel sockets', 'nats'),
    'stock-port': Way('stock clients, Ringpost on the port', 'nats', has_port=True),
    'peer': Way('stock clients, nats-server', 'nats'),
}
FIGURES = [
    *(Figure(f'seconds: {way.text}', name, 'seconds') for name, way in WAYS.items()),
    *(Figure(f'handshakes for each client: {WAYS[name].text}', name, 'handshakes') for name in ('sdk', 'stock')),
    Figure('password hashes for each user', 'sdk', 'hashes'),
]


class Ringpost:
    """A node that keeps its users across a restart."""

    def __init__(self, stack, space, ca, way, users):
        self.users = users if way.library == 'ringpost' else 0
        config = {'nats': {'listen': way.address, 'tls': True}, 'tls': ca.server_options(), 'data_dir': 'data',
                  'stop': DEFAULT_OPTIONS}
        if way.has_port:
            add_cable(space)
            config['ports'] = [{'device': 'net_af_packet0,iface=port,framecnt=8192', 'ipv4': f'{PORT_ADDRESS}/24'}]
        if self.users:
            config['auth'] = {'required': True, 'root_password_file': write_private(ca.path('password'), PASSWORD)}
        cluster = systems.configure(1, None, config)
        self.node, = cluster.nodes
        self.node.prefix = space.prefix
        stack.enter_context(cluster)
        self.node.wait_log('ready:')
        with space.inside():
            self.add_users()

    def add_users(self):
        if not self.users:
            return
        root = wait_until('root can log in', lambda: User(self.node, 'root'))
        for name in (f'user{i}' for i in range(self.users)):
            root.add_user(name, readwrite=[f'/q/{name}/'])

    def stop(self):
        self.node.stop()

    def start(self):
        self.node.start()

    def figures(self, clients):
        figures = {'handshakes': self.node.stat('nats_handshakes') / clients}
        if self.users:
            figures['hashes'] = self.node.stat('auth_hashes') / self.users
        return figures


class NatsServer:
    def __init__(self, stack, space, ca, way, program):
        config = ca.dir / 'nats.conf'
        config.write_text(f'listen: "{way.address}"\n'
                          f'tls {{cert_file: "{ca.path("node.pem")}", key_file: "{ca.path("node.key")}", timeout: 10,\n'
                          '     curve_preferences: ["X25519"]}\n')
        self.stack, self.words = stack, [*space.prefix, program, '--config', config]
        self.start()
        with space.inside():
            systems.wait_for_port('nats-server', NATS_PORT)

    def stop(self):
        common.stop(self.process)

    def start(self):
        self.process = self.stack.enter_context(systems.process(self.words))

    def figures(self, _clients):
        return {}


@contextlib.contextmanager
def crowd(words):
    """Yields the process of the clients, when all of them have connected."""
    with subprocess.Popen([str(word) for word in words], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            if process.stdout.readline() != 'ready\n':
                raise common.Failed('the clients have not connected')
            yield process
        finally:
            process.kill()


def restart(server, process, clients):
    """Restarts the server, and returns the figures of the clients' return."""
    began = time.monotonic()
    server.stop()
    print(file=process.stdin, flush=True)
    server.start()
    back = process.stdout.readline()
    if not back:
        raise common.Failed('a client has failed')
    return {'seconds': time.monotonic() - began, 'back': 100 * int(back) / clients, **server.figures(clients)}


def measure_way(args, found, program, ca, name):
    way = WAYS[name]
    clients, users = (SMOKE_CLIENTS, SMOKE_USERS) if args.smoke else (CLIENTS, USERS)
    with contextlib.ExitStack() as stack:
        space = stack.enter_context(Namespace('restart'))
        if name == 'peer':
            server = NatsServer(stack, space, ca, way, args.nats_server)
        else:
            server = Ringpost(stack, space, ca, way, users)
        # Later, the pings of the clients would count as the load of other programs.
        found.wait_until_quiet()
        process = stack.enter_context(crowd([
            *space.prefix, program, '-library', way.library, '-server', f'tls://{way.address}', '-ca', ca.cert,
            '-clients', clients, '-users', users, '-password', PASSWORD]))
        for _ in range(args.runs):
            figures = restart(server, process, clients)
            # A median would hide a run that has lost clients, and the time of such a run means nothing.
            if figures['back'] < 100:
                raise common.Failed(f'{way.text}: only {figures["back"]:.2f} % are back after {figures["seconds"]:.0f} s')
            found.add(name, figures)


def measure(args, found):
    common.require_root()
    common.require_programs({args.nats_server: 'nats-server', 'ethtool': 'ethtool', 'etcdctl': 'etcd-client'})
    with tempfile.TemporaryDirectory(prefix='rpbench-') as folder:
        program = common.build_go('storm', Path(folder))
        ca = Authority(Path(folder) / 'ca')
        for name in WAYS:
            measure_way(args, found, program, ca, name)
    return [('nats-server', common.output_of(args.nats_server, '--version'))]
