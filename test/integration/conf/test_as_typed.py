# SPDX-License-Identifier: Apache-2.0
"""A configuration, a password or a certificate reads as its author has meant it, or the error names the cause."""
import codecs
import os

import pytest

from harness import build
from harness.common import run
from harness.standalone import Ringpostd


def check(folder, config="", *flags, request="--check-config"):
    (folder / "config.yml").write_text(config, encoding="utf-8")
    return run(build.program("ringpostd"), request, *flags, cwd=folder, status=None)


def refusal(folder, config="", *flags):
    result = check(folder, config, *flags)
    assert result.returncode != 0
    return result.stderr


def save(path, content):
    with open(os.open(path, os.O_CREAT | os.O_WRONLY | os.O_TRUNC, 0o600), "wb") as f:
        f.write(content)
    return path


def as_on_windows(text):
    return codecs.BOM_UTF8 + text.replace("\n", "\r\n").encode()


def test_spellings(tmp_path):
    dump = check(tmp_path, request="--dump-config", config="""
        log_level: INFO
        log_levels: [Queue=Warn]
        log_format: JSON
        initial_cluster_state: New
        heartbeat_interval: 0.2s
        election_timeout: 2s
        shards: {cpus: AUTO, control_cpu: Auto}
        queues: {policies: [{match: q, durability: Disk, ttl_ms: 1m, bytes_max: 128M}]}""")
    assert dump.returncode == 0, dump.stderr
    for line in ("log_level: info", "log_format: json", "heartbeat_interval: 200 ", "durability: disk", "ttl_ms: 60000 ",
                 "bytes_max: 128 MiB"):
        assert line in dump.stdout


@pytest.mark.parametrize("config, cause", [
    ("log_level: fatal", "expected error, warning, info"),
    ("data_dir: ~/ringpost", "expands neither ~"),
    ("admin_socket: $HOME/admin", "expands neither ~"),
    ("initial_cluster_token: ${TOKEN}", "does not expand ${...}"),
    ('local_prefix: ["/${ZONE}/"]', "does not expand ${...}"),
    ("data_dir: \u201c/var/lib/ringpost\u201d", "curly quote"),
    ("limits:\n\tqueue_depth: 5", "config.yml:2:1: error: invalid YAML: the line is indented with a tab"),
    ("name:\u00a0a\nzone: b", "no-break space"),
    ("name: a\u00a0", "no-break space"),
    ("queues: {policies: [{match: q, dedup_s: 500ms}]}", "dedup_s"),
    ("cors: " + "[" * 60000 + "]" * 60000, "more than 64 levels"),
    ("cors:\n" + "- " * 60000, "more than 64 levels"),
    ("cors: [" + ",".join(f"&a{i} x" for i in range(40000)) + "]", "more than 1024 anchors"),
    ("local_prefix: [&a /" + "x" * 500000 + ", *a" * 1000 + "]", "aliases expand the file"),
], ids=lambda text: ascii(text[:30]))
def test_refusals_name_their_cause(tmp_path, config, cause):
    assert cause in refusal(tmp_path, config)


@pytest.mark.parametrize("config, cause", [
    ("clickhouse_url: http://writer:Secret/x@127.0.0.1:8123", "percent-encode"),
    ("clickhouse_url: http://writer:123/Secret@127.0.0.1:8123", "percent-encode"),
    ("store: {twin: 1, url: 'redis://:Secret/x%@127.0.0.1'}", "percent-encode"),
    ("postgres: {url: 'postgresql://app:123/Secret@127.0.0.1/db', upsert: 'q=public.t:id'}", "percent-encode"),
    ("postgres: {url: 'password=Secret host=${HOST}'}", "does not expand"),
    ("listen_client_urls: http://root:Secret,x@127.0.0.1:2379", "no password"),
])
def test_the_password_of_a_wrong_url_is_named_and_not_shown(tmp_path, config, cause):
    error = refusal(tmp_path, config)
    assert cause in error and "Secret" not in error


def test_files_from_windows(tmp_path, enter, ca):
    for name in ("node.pem", "node.key"):
        save(ca.path(name), as_on_windows((ca.dir / name).read_text()))
    password = save(tmp_path / "password", as_on_windows("sesame\n"))
    server = enter(Ringpostd("--tls-cert-file", ca.path("node.pem"), "--tls-key-file", ca.path("node.key"), "--auth-required",
                             "--auth-bcrypt-cost=4", "--auth-root-password-file", password, tls=ca.context()))
    authority = save(tmp_path / "ca.pem", as_on_windows((ca.dir / "ca.pem").read_text()))
    run(build.program("ringpostctl"), f"--endpoints=127.0.0.1:{server.port}", "--cacert", authority, "--user=root:sesame", "queues")


@pytest.mark.parametrize("content, cause", [
    ("sesame\r\n".encode("utf-16"), "UTF-16"), (b"${ROOT_PASSWORD}\n", "does not expand"), (b"sesame \n", "a space"),
    (b"sesame\n# for root\n", "a second line")])
def test_a_password_file_that_has_no_password(tmp_path, content, cause):
    error = refusal(tmp_path, "", "--auth-required", "--auth-root-password-file", save(tmp_path / "password", content))
    assert f"{tmp_path}/password" in error and cause in error


def test_the_error_of_a_key_names_the_file_and_the_cause(tmp_path, ca):
    ca.issue("other")
    ca.issue("rsa", key=["rsa:2048"])
    ca.openssl("pkey", "-in", "node.key", "-aes256", "-passout", "pass:sesame", "-out", "locked.key")
    save(ca.path("wide.key"), (ca.dir / "node.key").read_text().encode("utf-16"))
    for name, cause in {"other.key": "does not match", "rsa.key": "does not match", "locked.key": "is encrypted",
                        "wide.key": "UTF-16", "other.pem": "no PRIVATE KEY"}.items():
        error = refusal(tmp_path, "", "--listen-client-urls=https://127.0.0.1:2379", "--tls-cert-file", ca.path("node.pem"),
                        "--tls-key-file", ca.path(name))
        assert ca.path(name) in error and cause in error
