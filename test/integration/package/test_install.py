# SPDX-License-Identifier: Apache-2.0
"""Tests the Debian packages: builds them in a clean root, and installs, uses and purges them in another."""
import pytest

from integration.package import roots

# Runs the service's own command line as the service's user, with the sample configuration.
SERVE = r"""
until_ok() { timeout 120 sh -c 'until "$@" >/dev/null 2>&1; do sleep 0.2; done' sh "$@" || { echo "timed out: $*"; exit 1; }; }
cp /usr/share/doc/ringpost/examples/ringpost.yml /etc/ringpost
install -d -o ringpost -g ringpost /run/ringpost /var/lib/ringpost
setpriv --reuid=ringpost --regid=ringpost --clear-groups \
    $(sed -n 's/^ExecStart=//p' /lib/systemd/system/ringpost.service) &
node=$!
until_ok etcdctl put ready yes
etcdctl put /q/jobs/producer/job-1 hello
etcdctl watch /q/jobs/consumer/$(cat /proc/sys/kernel/random/uuid) >/tmp/watch &
watch=$!
until_ok grep -x hello /tmp/watch
[ "$(etcdctl del "$(sed -n 2p /tmp/watch)")" = 1 ]
ringpostctl work shout -- tr a-z A-Z &
worker=$!
until_ok sh -c 'ringpostctl run shout hello | grep HELLO'
kill $worker
wait $worker
ringpostctl stats --sum ringpost_queue_ | tee /tmp/stats
grep -x 'ringpost_queue_messages 0' /tmp/stats
ringpostctl reload
kill $watch $node
wait $node
rmdir /run/ringpost
rm -r /var/lib/ringpost /etc/ringpost/ringpost.yml
"""

CONTENTS = r"""
for page in man8/ringpostd.8 man1/ringpostctl.1 man1/ringperf.1; do zgrep -q '^.SH' /usr/share/man/$page.gz; done
. /usr/share/bash-completion/completions/ringpostctl
complete -p ringpostctl
for program in ringperf ringperf-plot ringpost-check-host ringpost-bind-nic ringpost-qualify-nic; do
    $program --help >/dev/null
done
(cd /usr/share/doc/ringpost/examples/go; test -s "$(sed -n 's/^replace ringpost => //p' go.mod)/worker.go")
test -z "$(find /usr/share/doc/*ringpost* -name .gitignore)"
# The sample is also valid with all its examples enabled, although this host lacks their addresses and NICs.
install -m 600 <(head -c 32 /dev/urandom | base64) /etc/ringpost/secret
sed -E 's/^#([a-z]|  (- |[a-z_]+: |  [a-z0-9]+: ))/\1/' /usr/share/doc/ringpost/examples/ringpost.yml >/tmp/all.yml
grep -q '^  - device' /tmp/all.yml
ringpostd --config /tmp/all.yml --dump-config >/dev/null
rm /etc/ringpost/secret
"""

DEVELOP = r"""
cd /usr/share/ringpost/proto
protoc -I. --descriptor_set_out=/dev/null ringpost/v1/*.proto etcdserverpb/*.proto
cc -o /tmp/worker /usr/share/doc/libringpost-dev/examples/worker.c $(pkg-config --cflags --libs ringpost)
cc -o /tmp/embed /usr/share/doc/ringpost-dev/examples/embed.c $(pkg-config --cflags --libs ringpost-node)
cd /tmp
./embed >embed.out &
for i in 1 2 3; do
    for _ in $(seq 600); do etcdctl put /q/jobs/p/job-$i hello && break; sleep 0.2; done
done
timeout 120 tail --pid=$! -f /dev/null
grep 'job-3: hello' embed.out
"""


@pytest.mark.long
@pytest.mark.downloads
@pytest.mark.timeout(7200)
@pytest.mark.parametrize("suite", [pytest.param(name, marks=pytest.mark.xdist_group(name)) for name in ("bookworm", "trixie")])
def test_install(enter, suite):
    release = enter(roots.release(suite))
    debs = [f for f in release.packages() if f.suffix == ".deb" and "-dbgsym_" not in f.name]
    root = release.root("clean")
    root.copy_in(debs, "/packages")
    # The daemon's package is enough to serve a put, a watch, an ack and a job.
    root.install("/packages/ringpost_*.deb etcd-client")
    root.run(SERVE, network=False)
    root.install("/packages/*.deb gcc libc6-dev pkgconf protobuf-compiler")
    root.run(CONTENTS, network=False)
    assert not roots.broken_links(root.path / "usr/share/doc/ringpost")
    root.run(DEVELOP, network=False)

    # A purge leaves nothing behind.
    assert "warning" not in root.run("apt-get purge -y -q " + " ".join(f.name.split("_")[0] for f in debs))
    assert not root.run("rm -r /packages; find / -xdev -iname '*ringpost*'")
