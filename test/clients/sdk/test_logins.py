# SPDX-License-Identifier: Apache-2.0
"""Checks which servers, login and TLS files the Python SDK and ringpost-http take from URLs and from the environment."""
import codecs
import os
import pathlib

import pytest

from clients.programs import DOWNLOADS, functions_python
from harness import http_proxy
from harness.certificates import Authority
from harness.cluster import Cluster
from harness.common import run
from harness.nats_wire import PASSWORD, with_auth, with_listeners
from harness.ports import free_port

pytestmark = DOWNLOADS

# Prints, for each expression among the arguments, the outcome of a submission through that client or app.
SUBMIT = """
import sys
from ringpost import App, connect_blocking as connect

for expression in sys.argv[1:]:
    try:
        client = eval(expression)
        if isinstance(client, App):
            client.function(name="f")(lambda: None).options(timeout=20).submit()
        else:
            client.submit("tasks", b"")
        print("submitted")
    except Exception as error:
        print(error)
"""


@pytest.fixture
def ca(tmp_path):
    return Authority(tmp_path / "ca")


def as_windows_saves(path):
    """Returns the path of a copy with a byte order mark and CRLF."""
    copy = pathlib.Path(f"{path}.txt")
    copy.write_bytes(codecs.BOM_UTF8 + pathlib.Path(path).read_bytes().replace(b"\n", b"\r\n"))
    return str(copy)


@pytest.fixture
def address(start, ca):
    """A node with TLS and the user `shop`, who may use no queue. The environment has root's login, as after `init`."""
    os.environ["ETCDCTL_USER"] = f"root:{PASSWORD}"
    node, = start(with_listeners(with_auth(Cluster(nodes=1, config={"tls": ca.server_options()})), "tls: true")).nodes
    node.etcdctl("user", "add", "shop:a/b,c")
    os.environ.update(RINGPOST_SERVERS=f"tls://{node.nats}", RINGPOST_CACERT=as_windows_saves(ca.cert), RINGPOST_USER="root",
                      RINGPOST_PASSWORD=PASSWORD)
    return node.nats


def check_python(expected, **variables):
    """`expected` has a part of the outcome for each expression."""
    outcomes = run(functions_python(), "-c", SUBMIT, *expected, env=os.environ | variables).stdout.splitlines()
    assert len(outcomes) == len(expected)
    for (expression, part), outcome in zip(expected.items(), outcomes):
        assert part in outcome, expression
        assert "Secret" not in outcome


def refusal_of_relay(*options, **variables):
    env = os.environ | {"GORACE": "atexit_sleep_ms=0"} | variables
    result = run(http_proxy.program(), "work", "q", f"--to=http://127.0.0.1:{free_port()}", *options, env=env, status=1)
    assert "Secret" not in result.stderr
    return result.stderr


def test_python_takes_a_login_from_an_argument_then_a_url_then_the_environment(address):
    shop = f"tls://shop:a%2Fb%2Cc@{address}"
    check_python({"connect()": "submitted", "App()": "submitted", f"App('tls://{address}')": "submitted",
                  f"connect('tls://{address}')": "the nodes require a user", f"App('{shop}')": "PERMISSION_DENIED",
                  f"App(['tls://{address}', '{shop}'])": "PERMISSION_DENIED", f"connect('{shop}')": "PERMISSION_DENIED",
                  f"connect('{shop}', user='root', password='{PASSWORD}')": "submitted",
                  f"connect(password='\\ufeff{PASSWORD}')": "byte order mark"})
    check_python({"connect()": "PERMISSION_DENIED", "App()": "PERMISSION_DENIED"}, RINGPOST_SERVERS=shop)


def test_ringpost_http_takes_the_servers_but_no_user_from_the_environment(address):
    root = f"tls://root:{PASSWORD}@{address}"
    assert "give --user" in refusal_of_relay()
    assert 'the user "shop"' in refusal_of_relay("--user=shop", RINGPOST_SERVERS=root)
    assert "the login in their URL" in refusal_of_relay(f"--servers=tls://shop:wrong@{address}")
    assert "byte order mark" in refusal_of_relay("--user=root", RINGPOST_PASSWORD=f"{PASSWORD}\r")
    assert address not in run(http_proxy.program(), "work", "--help", env=os.environ | {"RINGPOST_SERVERS": root}).stdout
    # The empty option stands for its default.
    with http_proxy.FrontDoor(http_proxy.program(), "", "--queue=q", "--user=root") as door:
        assert door.metric("connected") == 1


def test_a_password_that_would_cut_its_url_is_refused_and_not_shown():
    passwords = "Secret/Secret", "Secret,Secret", "12/Secret", "12,Secret", "12#Secret", "12?Secret", ",Secret"
    urls = [f"nats://localhost:{password}@127.0.0.1:{free_port()}" for password in passwords]
    check_python({f"connect('{url}')": "percent-encode the password" for url in urls})
    for url in urls:
        assert "percent-encode the password" in refusal_of_relay(f"--servers={url}")


def test_an_unusable_key_names_its_file_and_the_cause(ca):
    certificate, key = ca.issue("client")
    ca.openssl("pkey", "-in", key, "-aes256", "-passout", "pass:abcd", "-out", "locked.key")
    causes = {ca.issue("other")[1]: "does not match", ca.issue("rsa", key=["rsa:2048"])[1]: "does not match",
              ca.path("locked.key"): "is encrypted", ca.path("missing.key"): "o such file"}
    for path, cause in causes.items():
        check_python({"connect()": cause}, RINGPOST_CERT=str(certificate), RINGPOST_KEY=str(path))
        refusal = refusal_of_relay(RINGPOST_CERT=as_windows_saves(certificate), RINGPOST_KEY=str(path))
        assert cause in refusal and str(path) in refusal
