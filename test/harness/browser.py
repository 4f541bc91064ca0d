# SPDX-License-Identifier: Apache-2.0
"""Drives a headless Chromium through the DevTools protocol, over a pair of pipes.

    with Browser() as browser:
        browser.open("http://127.0.0.1:2379/ui")
        browser.wait_text("Deepest queues")
"""
import base64
import json
import os
import select
import shutil
import signal
import subprocess
import tempfile
import time

from harness.common import need, wait_until

DEADLINE_S = 120


class Browser:
    """One browser with one tab. `problems` collects the page's exceptions and security violations, and `urls` the
    targets of its requests. The browser reaches only `host`. The words of `prefix` precede the browser's command."""

    def __init__(self, width=1280, height=900, host="127.0.0.1", prefix=()):
        need("chromium")
        self.width, self.height, self.host, self.prefix = width, height, host, prefix
        self.problems, self.urls = [], set()
        self.session, self.last_id, self.received = None, 0, b""

    def __enter__(self):
        self.dir = tempfile.mkdtemp(prefix="ringpost-browser-")
        # Chromium reads commands from descriptor 3 and writes to descriptor 4. No name resolves, so nothing leaves
        # this host.
        self.process = subprocess.Popen(
            ["sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1', "sh", *self.prefix, "chromium", "--headless",
             "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--disable-background-networking",
             "--no-first-run", "--no-proxy-server", "--hide-scrollbars", "--ignore-certificate-errors",
             f"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE {self.host}", "--remote-debugging-pipe",
             f"--user-data-dir={self.dir}", "about:blank"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0, start_new_session=True)
        try:
            target = self.send("Target.createTarget", url="about:blank")["targetId"]
            self.session = self.send("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
            for domain in ("Runtime", "Log", "Network"):
                self.send(f"{domain}.enable")
            self.resize(self.width, self.height)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *exception):
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.communicate()
        shutil.rmtree(self.dir, ignore_errors=True)

    def receive(self, end):
        while b"\0" not in self.received:
            ready = select.select([self.process.stdout], [], [], max(0, end - time.monotonic()))[0]
            data = ready and os.read(self.process.stdout.fileno(), 1 << 20)
            assert data, "Chromium has exited or does not respond"
            self.received += data
        message, self.received = self.received.split(b"\0", 1)
        return json.loads(message)

    def on_event(self, method, params):
        if method == "Runtime.exceptionThrown":
            self.problems.append(params["exceptionDetails"])
        elif method == "Log.entryAdded" and params["entry"]["source"] in ("security", "javascript"):
            self.problems.append(params["entry"]["text"])
        elif method == "Network.requestWillBeSent":
            self.urls.add(params["request"]["url"])

    def send(self, method, **params):
        """Runs a command of the protocol and returns its result."""
        self.last_id += 1
        command = {"id": self.last_id, "method": method, "params": params}
        if self.session:
            command["sessionId"] = self.session
        self.process.stdin.write(json.dumps(command).encode() + b"\0")
        end = time.monotonic() + DEADLINE_S
        while (message := self.receive(end)).get("id") != self.last_id:
            self.on_event(message.get("method"), message.get("params"))
        assert "error" not in message, (method, message)
        return message["result"]

    def evaluate(self, expression):
        result = self.send("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in result, result
        return result["result"].get("value")

    def open(self, url):
        self.send("Page.navigate", url=url)

    def resize(self, width, height):
        self.send("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)

    def text(self):
        """Returns the visible text, with each run of white space reduced to one space."""
        return " ".join(self.evaluate("document.body.innerText").split())

    def wait_text(self, *texts):
        def shown():
            text = self.text()
            assert all(t in text for t in texts), f"the page shows: {text[:3000]} {self.problems}"
            return True
        wait_until(f"the page shows {texts}", shown, DEADLINE_S)

    def click(self, text):
        """Clicks the first link or button whose text begins with `text`."""
        self.evaluate("[...document.querySelectorAll('a, button')]"
                      f".find(e => e.textContent.startsWith({json.dumps(text)})).click()")

    def type(self, selector, text):
        """Replaces the text of an input."""
        self.evaluate(f"(e => {{ e.focus(); e.select(); }})(document.querySelector({json.dumps(selector)}))")
        self.send("Input.insertText", text=text)

    def log_in(self, name, password):
        """Fills in the login form of the status page."""
        self.wait_text("Log in")
        self.type("[name=user]", name)
        self.type("[name=password]", password)
        self.click("Log in")

    def texts(self, selector):
        """Returns the text of each element that matches."""
        return self.evaluate(f"[...document.querySelectorAll({json.dumps(selector)})].map(e => e.textContent)")

    def screenshot(self, name):
        """Saves a picture of the page if RP_SCREENSHOTS names a folder."""
        if folder := os.environ.get("RP_SCREENSHOTS"):
            with open(f"{folder}/{name}.png", "wb") as f:
                f.write(base64.b64decode(self.send("Page.captureScreenshot")["data"]))
