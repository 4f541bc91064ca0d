# SPDX-License-Identifier: Apache-2.0
"""Completes the power failure of a node that ran with volatile_cache.c, which describes the journal."""
import collections
import contextlib
import os
import shutil

SECTOR_BYTES = 512
# `inode` is the file or directory whose sync makes the change durable.
Change = collections.namedtuple("Change", "position kind inode path numbers old")
NUMBER_COUNTS = {"write": 4, "create": 1, "remove": 2, "sync": 2}


def read_journal(path):
    """Yields the complete records. The kill may have cut the last record, whose operation has then not begun."""
    with open(path, "rb") as f:
        while (line := f.readline()).endswith(b"\n"):
            position = f.tell() - len(line)
            kind, rest = line[:-1].decode().split(" ", 1)
            words = rest.split(" ", NUMBER_COUNTS[kind])
            inode, *numbers = map(int, words[:NUMBER_COUNTS[kind]])
            old = f.read(numbers[1]) if kind == "write" else b""
            if kind != "write" or len(old) == numbers[1]:
                yield Change(position, kind, inode, words[-1], numbers, old)


def undo_write(change, random, loss, kept):
    """Restores each sector with the probability `loss`, unless `kept` shows that a later write has reached the disk."""
    offset, size, old_size = change.numbers
    if not os.path.exists(change.path) or os.stat(change.path).st_ino != change.inode:
        return None
    outcomes = set()
    with open(change.path, "r+b", buffering=0) as f:
        for sector in range(offset // SECTOR_BYTES, (offset + size + SECTOR_BYTES - 1) // SECTOR_BYTES):
            is_lost = sector not in kept and random.random() < loss
            outcomes.add(is_lost)
            if is_lost:
                start, end = max(sector * SECTOR_BYTES, offset), (sector + 1) * SECTOR_BYTES
                os.pwrite(f.fileno(), change.old[start - offset:end - offset], start)
            else:
                kept.add(sector)
        # The size of a file reaches the disk independently of the data.
        if old_size < offset + size and random.random() < loss * 0.7:
            f.truncate(old_size)
    return "with torn writes" if len(outcomes) == 2 else "with lost writes" if True in outcomes else None


def cut_power(node, random):
    """Undoes a random part of a killed node's unsynced changes, and returns a Counter of what has happened."""
    folder, unsynced, events, phase = os.path.join(node.dir, "unsynced"), [], collections.Counter(), None
    with contextlib.suppress(FileNotFoundError):
        os.remove(os.path.join(node.dir, "kill-at"))
    for change in read_journal(f"{folder}/journal") if os.path.exists(f"{folder}/journal") else ():
        if change.kind == "sync":
            events.update(["after a syncfs()"] if change.inode == 0 else [])
            unsynced = [c for c in unsynced if c.position >= change.numbers[0] or change.inode not in (0, c.inode)]
            continue
        unsynced.append(change)
        if change.kind == "write" and "/copies/" in change.path:
            phase = "after a checkpoint's sync and before the deletion of the log"
        elif change.kind == "remove" and "/copies/" not in change.path:
            phase = None
    if any(c.kind == "write" and "/copies/" in c.path for c in unsynced):
        phase = "before a checkpoint's sync"
    events.update([phase] if phase else [])

    losses = collections.defaultdict(lambda: random.choice((0, 0.1, 0.5, 0.5, 1, 1)))
    kept = collections.defaultdict(set)
    for change in reversed(unsynced):
        if change.kind == "write":
            events.update(filter(None, [undo_write(change, random, losses[change.inode], kept[change.inode])]))
        elif random.random() >= losses[change.inode]:
            continue
        elif change.kind == "create" and os.path.exists(change.path):
            os.remove(change.path)
            events["with undone creations"] += 1
        elif change.kind == "remove" and not os.path.exists(change.path):
            os.link(f"{folder}/{change.numbers[0]}", change.path)
            events["with undone deletions"] += 1
    shutil.rmtree(folder, ignore_errors=True)
    return events
