# SPDX-License-Identifier: Apache-2.0
"""A TCP proxy on loopback that loses data and cuts connections."""
import collections
import contextlib
import select
import socket
import threading
import time

UP, DOWN = "to the node", "to the client"
WAIT_S = 60
# A target that drops packets must not keep the proxy from its later clients.
CONNECT_S = 2
POLL_S = 0.01


class Proxy:
    """Forwards the connections to `url` to the address `target`. `seen` has the bytes of each direction."""

    def __init__(self, target, port=0):
        host, target_port = target.split(":")
        self.target = (host, int(target_port))
        self.listener = socket.create_server(("127.0.0.1", port))
        self.url = f"nats://127.0.0.1:{self.listener.getsockname()[1]}"
        self.lock = threading.Lock()
        self.sockets = []
        self.budgets = []
        self.trap = None
        self.seen = {UP: bytearray(), DOWN: bytearray()}
        self.held = set()
        self.stalled = set()
        # The connections that clients have begun, and whether the proxy closes the further ones at once.
        self.attempts = 0
        self.refuses = False
        # The clients' sockets, from the moment at which their clients have closed them.
        self.ended = set()
        self.bytes_per_s = None
        # A word that neither side receives, because the proxy changes its case and its underscores. Go's JSON ignores case.
        self.hidden = b""
        threading.Thread(target=self._accept, daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        with self.lock:
            self._cut()
            for sock in self.sockets:
                sock.close()

    @contextlib.contextmanager
    def losing(self, direction, text):
        """Cuts the connection in place of forwarding `text`, which the block must cause. Waits for that cut."""
        sprung = threading.Event()
        self.trap = (direction, text.encode(), sprung)
        yield
        assert sprung.wait(WAIT_S), f"no {text} went {direction}"

    @contextlib.contextmanager
    def holding(self, direction):
        """Forwards nothing in one direction until the end of the block. `seen` still grows."""
        self.held.add(direction)
        yield
        self.held.remove(direction)

    def stall(self):
        """Forwards nothing more on the present connections, and returns the sockets of their clients."""
        with self.lock:
            self.stalled = set(self.sockets)
            return set(self.sockets[::2])

    def cut_after(self, budgets):
        """Cuts the connections once for each number, after that many further bytes in either direction."""
        with self.lock:
            self.budgets = list(budgets)

    def cut(self):
        """Cuts the connections now."""
        with self.lock:
            self._cut()

    def _cut(self):
        for sock in self.sockets:
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                client = self.listener.accept()[0]
                self.attempts += 1
                if self.refuses:
                    client.close()
                    continue
                try:
                    node = socket.create_connection(self.target, CONNECT_S)
                except (ConnectionError, TimeoutError):
                    client.close()
                    continue
                node.settimeout(None)
                with self.lock:
                    self.sockets += [client, node]
                for source, sink, direction in ((client, node, UP), (node, client, DOWN)):
                    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self._forward, args=(source, sink, direction), daemon=True).start()

    def _receive(self, source, direction):
        """Records the pieces of the input as they arrive, and yields them while their direction is not held."""
        backlog = collections.deque()
        while True:
            if backlog and direction not in self.held and source not in self.stalled:
                yield backlog.popleft()
            elif not backlog or select.select([source], [], [], POLL_S)[0]:
                data = source.recv(65536)
                if not data:
                    return
                self.seen[direction] += data
                backlog.append(data)

    def _forward(self, source, sink, direction):
        tail = b""
        with contextlib.suppress(OSError):
            for data in self._receive(source, direction):
                with self.lock:
                    if self.trap and self.trap[0] == direction and self.trap[1] in tail + data:
                        sprung, self.trap = self.trap[2], None
                        self._cut()
                        sprung.set()
                    elif self.budgets and self.budgets[0] <= len(data):
                        sink.send(data[:self.budgets.pop(0)])
                        self._cut()
                    elif self.budgets:
                        self.budgets[0] -= len(data)
                if self.bytes_per_s:
                    time.sleep(len(data) / self.bytes_per_s)
                sink.sendall(data.replace(self.hidden, self.hidden.upper().replace(b"_", b"-")))
                tail = data[-3:]
        if direction == UP:
            self.ended.add(source)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
