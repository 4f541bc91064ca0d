# SPDX-License-Identifier: Apache-2.0
"""Real file systems in image files. They are mounted in the test's own mount namespace, and end with it."""
import contextlib
import os
import pathlib
import threading
from collections.abc import Iterator

from harness.common import MIB, WAIT_S, need, need_root, run, skip
from harness.namespaces import enter_new_mounts


def mount(folder: pathlib.Path, *words: object) -> pathlib.Path:
    """Creates a folder, and mounts there what the arguments of mount(8) name."""
    need_root()
    if not enter_new_mounts():
        skip("the test cannot have mounts of its own")
    folder.mkdir()
    result = run("mount", *words, folder, status=None)
    if result.returncode != 0:
        skip(f"cannot mount a file system: {result.stderr}")
    return folder


def image_of(folder: pathlib.Path) -> pathlib.Path:
    return folder.with_suffix(".img")


def create(folder: pathlib.Path, kind: str, size_mib: int, *mkfs_options: object) -> pathlib.Path:
    """Mounts a new file system, such as ext4, at a new folder."""
    need(f"mkfs.{kind}")
    with open(image_of(folder), "wb") as image:
        image.truncate(size_mib * MIB)
    run(f"mkfs.{kind}", "-q", *mkfs_options, image_of(folder))
    return mount(folder, "-o", "loop", image_of(folder))


def create_with_quota(folder: pathlib.Path, quota_mib: int) -> pathlib.Path:
    """Returns a folder with a quota, of which statvfs() shows nothing."""
    home = create(folder, "btrfs", 2048) / "home"
    run("btrfs", "quota", "enable", folder)
    run("btrfs", "subvolume", "create", home)
    run("btrfs", "qgroup", "limit", f"{quota_mib}M", home)
    return home


def after_power_failure(folder: pathlib.Path, new_folder: pathlib.Path) -> pathlib.Path:
    """Mounts a copy of what has reached the device of a file system, without the kernel's cache."""
    run("cp", "--sparse=always", image_of(folder), image_of(new_folder))
    return mount(new_folder, "-o", "loop", image_of(new_folder))


@contextlib.contextmanager
def flooded(folder: pathlib.Path, takes: str = "bytes") -> Iterator[None]:
    """Takes all "bytes" or "inodes" of a file system until the block ends, also those that become free meanwhile."""
    is_full, is_over, hoard = threading.Event(), threading.Event(), folder / "hoard"

    def flood() -> None:
        count, size = 0, MIB
        with open(hoard / "bytes", "ab", buffering=0) as f:
            while not is_over.is_set():
                try:
                    if takes == "inodes":
                        (hoard / str(count)).touch()
                        count += 1
                    else:
                        f.write(bytes(size))
                        size = MIB
                except OSError:
                    size //= 16
                    if size == 0:
                        size = MIB
                        is_full.set()
                        is_over.wait(0.005)

    hoard.mkdir()
    thread = threading.Thread(target=flood)
    thread.start()
    try:
        assert is_full.wait(WAIT_S), "the file system has not become full"
        yield
    finally:
        is_over.set()
        thread.join()
        for name in os.listdir(hoard):
            (hoard / name).unlink()
        hoard.rmdir()
