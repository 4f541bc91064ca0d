# SPDX-License-Identifier: Apache-2.0
"""Downloads and builds programs in other languages.

All tests share the results, which are in build.cache(). A function skips the test if the toolchain is not installed, and
download() has the rules for a failed download. A test that calls these functions needs the marker `downloads`.
"""
import contextlib
import fcntl
import hashlib
import os
import pathlib
import re
import shutil
import subprocess
import sys
import time

from harness import build, environment
from harness.common import is_ci, need, run, skip

FETCH_S, BUILD_S = 600, 1800
# The pause before each attempt of a download.
DOWNLOAD_PAUSES_S = (0, 1, 5)
PYPI_PROBE_S = 90
# How pip, Go, npm and cargo report a fault of the network or of the registry, as opposed to a wrong name or version.
UNREACHABLE = re.compile(r"connection (broken|refused|reset)|timed out|i/o timeout|handshake timeout|dial tcp|"
                         r"spurious network error|ECONN|ETIMEDOUT|ENOTFOUND|EAI_AGAIN|ENETUNREACH|too many 5\d\d error|"
                         r"Bad Gateway|Service Unavailable|Gateway Time-?out|Too Many Requests", re.I)
# The Go programs that test other projects' clients. All programs for Node and Rust do that too.
THIRD_PARTY_GO = [build.ROOT / "test/clients" / name for name in ("go", "jobs", "nats-go", "nats-go-suite", "nats-watermill")]
GO = build.ROOT / "tools/go"
# What a reader or a tool may have left in a folder of the source tree.
GENERATED = ("venv", "node_modules", "bin", "target", "__pycache__", ".mypy_cache")


@contextlib.contextmanager
def locked_cache(name):
    """Yields a cache folder, which no other process changes until the block ends."""
    folder = build.cache(name)
    with open(folder / "lock", "w", encoding="ascii") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield folder


def _this_run():
    """Returns the id of the run of pytest. Outside pytest, each call is a run of its own."""
    return os.environ.get("RP_TEST_RUN") or str(time.time())


def _fingerprint(inputs):
    """Returns a hash of strings and of the contents of files and folders."""
    digest = hashlib.sha256(repr([text for text in inputs if isinstance(text, str)]).encode())
    for root in (path for path in inputs if isinstance(path, pathlib.Path)):
        for path in [root, *sorted(root.rglob("*"))]:
            if path.is_file() and set(GENERATED).isdisjoint(path.relative_to(root).parts):
                digest.update(path.read_bytes())
    return digest.hexdigest()


def cached(name, inputs, make):
    """Returns the path of a folder that make(path) has created. make() runs again only if one of `inputs` changes."""
    with locked_cache(name) as cache:
        folder, stamp, fingerprint = cache / "files", cache / "stamp", _fingerprint(inputs)
        if not stamp.exists() or stamp.read_text() != fingerprint:
            stamp.unlink(missing_ok=True)
            shutil.rmtree(folder, ignore_errors=True)
            make(folder)
            stamp.write_text(fingerprint)
    return folder


def copy_sources(source, folder):
    """Copies a folder of the source tree to a place where tools may write, and returns that place."""
    return shutil.copytree(build.ROOT / source, folder, ignore=shutil.ignore_patterns(*GENERATED))


def _cache_name(source):
    return "-".join((build.ROOT / source).relative_to(build.ROOT).parts)


def _last_lines(errors):
    """Returns the end of a program's errors without the URLs, which can contain a password."""
    return re.sub(r"https?://[^ ]+", "...", " ".join(errors.strip().splitlines()[-2:]))[:300]


def download(what, *command, third_party=False, **options):
    """Runs a command that downloads `what`, and returns its output. A command that fails is repeated.

    A lasting failure skips the test on a user's host, and fails the test in continuous integration. The exception is an
    unreachable registry of a `third_party` client, which is always a skip.
    """
    need(str(command[0]))
    options["env"] = {**environment.proxy_variables, **options.get("env", os.environ)}
    for pause_s in DOWNLOAD_PAUSES_S:
        time.sleep(pause_s)
        try:
            result = run(*command, status=None, timeout=FETCH_S, **options)
        except subprocess.TimeoutExpired:
            # The test's own time limit leaves no room for further attempts.
            errors = f"timed out after {FETCH_S} s"
            break
        if result.returncode == 0:
            return result.stdout
        errors = result.stderr
    failure = f"cannot download {what}: {_last_lines(errors)}"
    if third_party and UNREACHABLE.search(errors):
        skip(f"the registry of a third-party client is unreachable: {failure}")
    if is_ci():
        raise AssertionError(failure)
    skip(failure)


def _go_environment(**variables):
    """Returns the environment of every Go command. Equal flags let all programs share their compiled packages.

    Debug information and the compiler's own garbage collection would take a third of the time of a build.
    """
    return {**os.environ, "GOMODCACHE": str(build.cache("go-modules")), "GOCACHE": str(build.cache("go-objects")),
            "CGO_ENABLED": "0", "GOGC": "400",
            "GOFLAGS": "-modcacherw -buildvcs=false -gcflags=all=-dwarf=false -ldflags=-s", **variables}


def go(source, command, *arguments, modfile="", **variables):
    """Runs a command such as `go vet` in the folder `source`, with additional environment variables.

    `modfile` names a file in that folder that replaces the module's go.mod.
    The commands run one at a time, because concurrent commands would each compile the packages that they share.
    """
    options = {"cwd": build.ROOT / source, "env": _go_environment(**variables)}
    download("the Go modules", GO, "mod", "download", f"-modfile={modfile}",
             third_party=build.ROOT / source in THIRD_PARTY_GO, **options)
    with locked_cache("go"):
        return run(GO, command, f"-modfile={modfile}", *arguments, timeout=BUILD_S, **options)


def go_build(source, *arguments, name=None, **options):
    """Builds the Go program in a folder, such as "test/clients/nats-go", and returns the program's path as a string.

    `arguments` are flags or a package for `go build`. A folder with several programs needs a `name` for each.
    The tests of one run build a program once, and then need not wait for the Go commands of other tests.
    """
    program = build.cache("go") / (name or _cache_name(source))
    stamp, wanted = program.with_name(f"{program.name}.stamp"), repr([_this_run(), str(source), arguments, options])
    if not stamp.exists() or stamp.read_text() != wanted:
        go(source, "build", "-o", program, *arguments, **options)
        stamp.write_text(wanted)
    return str(program)


def go_tool(program, source, *arguments):
    """Downloads the modules of the folder `source`, and runs a program that uses Go there. Returns the result, whatever the status."""
    go(source, "list")
    go_root = run(GO, "env", "GOROOT").stdout.strip()
    return run(program, *arguments, cwd=build.ROOT / source, timeout=BUILD_S, status=None,
               env=_go_environment(PATH=f"{go_root}/bin:{os.environ['PATH']}"))


def unoptimized(pattern):
    """Returns the flag with which Go compiles the packages of an import path pattern in about half the time."""
    return f"-gcflags={pattern}=-N -l -dwarf=false"


def _complete_lock_file(folder, **options):
    """Adds the `source` lines that a committed Cargo.lock omits. They name the registry, which depends on the host."""
    lock = folder / "Cargo.lock"
    pinned = lock.read_text()
    lock.unlink()
    download("the crates", "cargo", "generate-lockfile", third_party=True, **options)
    source_line = re.search(r"^source = .*\n", lock.read_text(), re.M)[0]
    lock.write_text(re.sub(r"^(?=checksum = )", source_line, pinned, flags=re.M))


def cargo_build(source, name):
    """Builds the crate in a folder, and returns the path of its program `name`. All crates share their dependencies."""
    def make(folder):
        with locked_cache("cargo") as home:
            own_home = pathlib.Path(os.environ.get("CARGO_HOME") or pathlib.Path.home() / ".cargo")
            for settings in ("config.toml", "config"):
                if (own_home / settings).exists() and not (home / settings).exists():
                    (home / settings).symlink_to(own_home / settings)
            options = {"cwd": copy_sources(source, folder),
                       "env": dict(os.environ, CARGO_HOME=str(home), CARGO_TARGET_DIR=str(home / "target"))}
            _complete_lock_file(folder, **options)
            download("the crates", "cargo", "fetch", "--locked", third_party=True, **options)
            run("cargo", "build", "--locked", "--offline", timeout=BUILD_S, **options)
            shutil.copy(home / "target/debug" / name, folder)
    return str(cached(_cache_name(source), [build.ROOT / source], make) / name)


def npm_install(source):
    """Returns a copy of a folder, with the packages of its lock file."""
    def make(folder):
        download("the npm packages", "npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline",
                 "--cache", build.cache("npm"), cwd=copy_sources(source, folder), third_party=True)
    need("node")
    return cached(_cache_name(source), [build.ROOT / source], make)


def _pip(python):
    """Returns the folder of the pip that belongs to an interpreter. The interpreter can run that folder.

    Installing pip in each virtual environment would take longer than installing most packages.
    """
    def unpack(folder):
        script = ("import ensurepip, sysconfig; "
                  "print(sysconfig.get_config_var('WHEEL_PKG_DIR') or ensurepip.__path__[0] + '/_bundled')")
        wheels = run(python, "-c", script, status=None).stdout.strip() or skip(f"{python} has no module ensurepip")
        shutil.unpack_archive(max(pathlib.Path(wheels).glob("pip-*.whl")), folder, "zip")
    return cached(f"pip-{os.path.basename(python)}", [python], unpack) / "pip"


def _need_pypi(python):
    """Skips the test soon if pip cannot reach its index. pip itself would wait for minutes behind a silent firewall.

    The tests of one run share the answer, because they would otherwise wait one after the other.
    """
    def probe(folder):
        folder.mkdir()
        with contextlib.suppress(subprocess.TimeoutExpired):
            result = run(python, _pip(python), "index", "versions", "--disable-pip-version-check", "--retries=2", "flit_core",
                         status=None, timeout=PYPI_PROBE_S, env={**environment.proxy_variables, **os.environ})
            # A host that installs from a folder has no index, and only the installation shows what the folder has.
            if result.returncode == 0 or not UNREACHABLE.search(result.stderr):
                (folder / "reachable").touch()
    if not (cached("pypi-probe", [_this_run()], probe) / "reachable").exists():
        skip("cannot reach PyPI; name a package index that this host reaches in PIP_INDEX_URL")


def virtualenv(name, *requirements, project=None, python=sys.executable, system_packages=False, third_party=False):
    """Returns the interpreter of a virtual environment. Callers that use the same name share the environment.

    `requirements` are arguments of `pip install`, with files as Path objects. `project` is a folder of the source tree
    to install too, whose dependencies and build backend must be among the requirements. download() explains `third_party`.
    """
    def make(folder):
        if not is_ci():
            _need_pypi(python)
        install = [folder / "bin/python", _pip(python), "install", "--no-compile", "--disable-pip-version-check"]
        run(python, "-m", "venv", "--without-pip", *(["--system-site-packages"] if system_packages else []), folder)
        # Python compiles only the modules that a test imports. It must keep the results, even if the host turns that off.
        site_packages = next(folder.glob("lib/*/site-packages"))
        (site_packages / "bytecode.pth").write_text("import sys; sys.dont_write_bytecode = False\n")
        download("the Python packages", *install, *requirements, third_party=third_party)
        if project:
            run(*install, "--no-build-isolation", "--no-index", project, timeout=BUILD_S)
    need(python)
    return str(cached(f"venv-{name}", [python, project, *requirements], make) / "bin/python")
