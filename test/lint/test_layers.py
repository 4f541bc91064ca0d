# SPDX-License-Identifier: Apache-2.0
"""Checks that includes follow the layers of lib/README.md, and that meson.build names each layer used."""
import re

import pytest

from lint import tree

DPDK_DATA = {"rte_mbuf.h", "rte_ether.h", "rte_arp.h", "rte_ip.h", "rte_icmp.h", "rte_tcp.h", "rte_udp.h",
             "rte_byteorder.h", "rte_branch_prediction.h", "rte_common.h", "rte_prefetch.h", "rte_mempool.h",
             "rte_hash.h", "rte_hash_crc.h", "rte_jhash.h", "rte_thash.h", "rte_gro.h", "rte_gso.h", "rte_net.h",
             "rte_memcpy.h"}
DPDK_EXCEPTIONS = {"lib/base/util/mbuf.h"}
IO_HEADERS = {"sys/socket.h", "netinet/in.h", "netinet/tcp.h", "sys/epoll.h", "sys/eventfd.h",
              "poll.h", "sys/select.h", "sys/mman.h", "fcntl.h", "unistd.h", "pthread.h", "sys/time.h",
              "stdatomic.h", "threads.h", "time.h"}
MODULE_LIST = "modules/list.def"

table = tree.layers()
divided = [folder for folder in table if tree.parts(folder)]
by_name = {name: folder for folder in table
           for name in re.findall(r"\bdep_(\w+) = ", (tree.LIB / folder / "meson.build").read_text())}


def is_sans_io(path, folder):
    return table[folder].sans_io and path.name not in table[folder].io_files


def includes(path):
    for number, line in enumerate(path.read_text().splitlines(), 1):
        m = re.match(r'\s*#\s*include\s*([<"])([^>"]+)[>"]', line)
        if m:
            yield number, m.group(1), m.group(2)


def private_faults(path, quote, target, where):
    """A private header may be included only by its own folder and that folder's unit tests, and by fuzz targets."""
    if not target.endswith("_priv.h"):
        return
    owner = (tree.LIB / target if quote == "<" else path.parent / target).resolve()
    home = owner.parent
    for folder in divided:
        if tree.LIB / folder in owner.parents:
            home = tree.LIB / folder
    mine = home in path.parents or (tree.ROOT / "test" in path.parents and path.parent.name == home.name)
    if not mine and path.parent != tree.ROOT / "test/fuzz":
        yield f"{where}: private header of another folder: {target}"


def dpdk_faults(path, folder, target, where):
    if not re.match(r"rte_\w+\.h$", target) or tree.name(path) in DPDK_EXCEPTIONS:
        return
    if table[folder].no_dpdk:
        yield f"{where}: {target} in {folder}, which has no DPDK"
    elif is_sans_io(path, folder) and target not in DPDK_DATA:
        yield f"{where}: {target} in a sans-I/O folder"
    elif target.startswith("rte_ethdev") and folder != "net/port":
        yield f"{where}: {target}, and only port uses ethdev"


def dependencies(folder, seen=None):
    """Returns the folders that a folder's meson.build depends on, directly or indirectly."""
    seen = set() if seen is None else seen
    build = tree.LIB / folder / "meson.build"
    for other in re.findall(r"\bdep_(\w+)", build.read_text() if build.exists() else ""):
        other = by_name.get(other)
        if other and other != folder and other not in seen:
            seen.add(other)
            dependencies(other, seen)
    return seen


def folder_faults(folder):
    used = set()
    for path in tree.folder_files(folder, "*.c", "*.h", "*.def"):
        for number, quote, target in includes(path):
            where = f"{tree.name(path)}:{number}"
            yield from private_faults(path, quote, target, where)
            yield from dpdk_faults(path, folder, target, where)
            if is_sans_io(path, folder) and target in IO_HEADERS:
                yield f"{where}: <{target}> in a sans-I/O folder"
            other = next((name for name in table if target.startswith(name + "/")), None)
            if other and target != MODULE_LIST:
                used.add(other)
                if table[other].position > table[folder].position:
                    yield f"{where}: {folder} may not include {other}, which is a higher layer"
                if quote == '"':
                    yield f"{where}: another folder is included as <{target}>"
    for other in sorted(used - {folder} - dependencies(folder)):
        yield f"lib/{folder}/meson.build: includes {other} and does not name its dependency"


def test_library():
    folders = sorted(str(path.parent.relative_to(tree.LIB)) for path in tree.LIB.rglob("meson.build"))
    assert folders and set(folders) <= set(table), "lib/README.md lacks a folder"
    faults = [fault for folder in folders for fault in folder_faults(folder)]
    assert not faults, "\n".join(faults)


def module_of(path):
    """Returns the folder of lib/modules that holds a file, or None for a file of the core or of the list."""
    return next((folder for folder in path.parents if folder.parent == tree.LIB / "modules"), None)


def test_only_the_list_knows_the_modules():
    """Neither the core, nor a program, nor another module includes a file of a module."""
    faults = []
    for path in tree.files("*.c", "*.h", "*.def", under=["lib", "app"]):
        for number, quote, target in includes(path):
            module = module_of((tree.LIB if quote == "<" else path.parent).joinpath(target).resolve())
            if module and module != module_of(path) and path != tree.LIB / MODULE_LIST:
                faults.append(f"{tree.name(path)}:{number}: {target} belongs to the module {module.name}; "
                              "use a hook of struct rp_module, or let the module call the core")
    assert not faults, "\n".join(faults)


def test_every_module_is_listed_and_tested():
    folders = {path.name for path in (tree.LIB / "modules").iterdir() if path.is_dir()}
    assert set(re.findall(r"^RP_MODULE\(rp_(\w+)_module\)", (tree.LIB / MODULE_LIST).read_text(), re.M)) == folders
    assert set(re.findall(r'\{"[\w.]+", "(\w+)"\}', (tree.LIB / "node/conf/modules.c").read_text())) <= folders
    assert all((tree.ROOT / "test/modules" / name).is_dir() for name in folders)


@pytest.mark.parametrize("folder", divided)
def test_parts(folder):
    position = {tree.LIB / part: i for i, part in enumerate(tree.parts(folder))}
    layers = {tree.LIB / name for name in table}
    assert set(position) == {path for path in (tree.LIB / folder).iterdir() if path.is_dir()} - layers
    calls = tree.call_graph(folder)
    faults = []
    for path in tree.folder_files(folder, "*.c", "*.h"):
        included = {(tree.LIB if quote == "<" else path.parent).joinpath(target).resolve()
                    for _, quote, target in includes(path)}
        allowed = position.get(path.parent, len(position))
        faults += [f"{tree.name(path)} may not use {tree.name(used)}, which is in a higher part"
                   for used in sorted(included | calls.get(path, set())) if position.get(used.parent, 0) > allowed]
    assert not faults, "\n".join(faults)


def test_users_of_private_headers():
    faults = [fault for path in tree.files("*.c", "*.h", under=["test", "app", "tools"])
              for number, quote, target in includes(path)
              for fault in private_faults(path, quote, target, f"{tree.name(path)}:{number}")]
    assert not faults, "\n".join(faults)
