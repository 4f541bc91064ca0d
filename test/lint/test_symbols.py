# SPDX-License-Identifier: Apache-2.0
"""Checks that the sans-I/O libraries perform no I/O and have no global variables.

For each folder that lib/README.md marks as sans-I/O, the library must not call clocks, sockets, files or
rings, and must have no writable data. Unless the folder is marked as allocating, only functions whose name indicates
creation may allocate memory.
"""
import pathlib
import re

from harness import build
from harness.common import run
from lint import tree

FORBIDDEN = re.compile(
    r"^(clock_\w+|gettimeofday|time|nanosleep|usleep|sleep|timer_\w+|timerfd_\w+"
    r"|socket|connect|bind|listen|accept4?|send|sendto|sendmsg|recv|recvfrom|recvmsg|setsockopt|getsockopt|shutdown"
    r"|poll|ppoll|select|epoll_\w+|eventfd|pipe2?|read|write|readv|writev|pread\w*|pwrite\w*|open|openat|close|fopen|fclose"
    r"|fread|fwrite|printf|fprintf|vprintf|vfprintf|puts|fputs|putchar|fputc|perror|stdout|stderr"
    r"|rand|srand|random|srandom|rand_r|getrandom|getentropy|arc4random\w*|getenv|syslog|system|fork|exec\w+"
    r"|pthread_\w+|rte_eth_\w+|rte_ring_\w+|rte_get_tsc\w*|rte_get_timer\w*|rte_log|rte_vlog|rte_malloc\w*|rte_zmalloc\w*"
    r"|rte_calloc\w*|rte_realloc\w*|rte_free|rte_eal_\w+|rte_lcore_\w+|rte_delay\w*|exit|_exit|abort)$")
ALLOCATING = {"malloc", "calloc", "realloc", "aligned_alloc", "posix_memalign", "strdup", "strndup", "asprintf", "vasprintf"}
CREATES = re.compile(r"(create|new|init|open|setup|alloc|grow|reserve)")
# Names that instrumented builds add.
INSTRUMENTED = re.compile(r"^(__asan|__ubsan|__odr_asan|_GLOBAL_|__sanitizer|__gcov|__llvm|\.L|__tsan)")


def nm(library):
    out = run("nm", library).stdout
    member = "?"
    for line in out.splitlines():
        if line.endswith(":"):
            member = line[:-1]
        elif line.split():
            parts = line.split()
            yield member, parts[-2], parts[-1]


def is_relro(library):
    """Returns the symbols in .data.rel.ro. nm reports them as writable, but they are constant tables of pointers."""
    out = run("objdump", "-t", library).stdout
    return {line.split()[-1] for line in out.splitlines() if ".data.rel.ro" in line}


def allocation_faults(folder):
    for path in tree.folder_files(folder, "*.c"):
        text = path.read_text()
        lines = tree.without_comments(text).splitlines()
        for function, first, last in tree.functions(text):
            if CREATES.search(function):
                continue
            for number in range(first, last + 1):
                m = re.search(r"\b(%s)\s*\(" % "|".join(ALLOCATING), lines[number - 1])
                if m:
                    yield (f"{tree.name(path)}:{number}: {m.group(1)} in {function}(), whose name does not "
                           "indicate that it creates an object")


def symbol_faults(library, io_files):
    constant = is_relro(library)
    for member, kind, symbol in nm(library):
        if pathlib.Path(member).stem in io_files:
            continue
        # _FORTIFY_SOURCE turns read() into __read_chk() and open() into __open_2().
        if kind == "U" and FORBIDDEN.match(re.sub(r"^__(\w+)_(chk|2)$", r"\1", symbol)):
            yield f"{library} {member}: calls {symbol}"
        if kind in "BbDdC" and symbol not in constant and not INSTRUMENTED.match(symbol):
            yield f"{library} {member}: keeps the variable {symbol}"


def test_sans_io_libraries():
    faults = []
    for name, folder in tree.layers().items():
        if not folder.sans_io:
            continue
        for library in (build.folder() / "lib" / name).glob("*.a"):
            faults += symbol_faults(library, folder.io_files)
        if not folder.allocates:
            faults += allocation_faults(name)
    assert not faults, "\n".join(faults)
    assert any((build.folder() / "lib/queue").glob("*.a"))
