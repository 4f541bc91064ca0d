# SPDX-License-Identifier: Apache-2.0
"""Tests the formats of the keys for RS256."""
import base64

from harness import build
from harness.common import run
from harness.users import AuthCluster, User


def check(ca, half, name, status=0):
    return run(build.program("ringpostd"), "--check-config", "--auth-token=jwt-rs256", f"--auth-jwt-{half}-key={ca.path(name)}",
               cwd=ca.dir, status=status).stderr


def test_formats(ca):
    ca.issue("rsa", key=("rsa:2048",))
    for half, conversion in (
        ("private", "rsa -in rsa.key"),
        ("private", "rsa -in rsa.key -traditional"),
        ("private", "rsa -in rsa.key -outform DER"),
        ("public", "rsa -in rsa.key -pubout"),
        ("public", "rsa -in rsa.key -pubout -outform DER"),
        ("public", "rsa -in rsa.key -RSAPublicKey_out"),
        ("public", "x509 -in rsa.pem -text"),
        ("public", "x509 -in rsa.pem -outform DER"),
    ):
        ca.openssl(*conversion.split(), "-out", "converted")
        check(ca, half, "converted")

    ca.openssl("rsa", "-in", "rsa.key", "-aes128", "-passout", "pass:secret", "-out", "encrypted")
    ca.openssl("rsa", "-in", "rsa.key", "-pubout", "-out", "rsa.pub")
    for half, name in ("private", "encrypted"), ("private", "rsa.pub"), ("private", "node.key"), ("public", "node.pem"):
        assert "does not contain an RSA key" in check(ca, half, name, status=13)


def test_signature_is_standard(start, ca):
    cert, key = ca.issue("rsa", key=("rsa:2048",))
    node, = start(AuthCluster(auth={"token": "jwt-rs256", "jwt_private_key": key, "jwt_public_key": cert})).nodes
    root = User(node, "root")
    assert not root.put("k").error
    text, _, signature = root.token.rpartition(".")
    expected = run("openssl", "dgst", "-sha256", "-sign", key, input=text.encode(), text=False).stdout
    assert base64.urlsafe_b64decode(signature + "==") == expected
