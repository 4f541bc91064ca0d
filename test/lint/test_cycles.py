# SPDX-License-Identifier: Apache-2.0
"""Checks the cycles of calls between the files of each folder of lib/.

A folder's largest cycle must have exactly the size that LARGEST records, so a cycle can neither appear nor grow,
and the table is lowered whenever a cycle shrinks.
"""
from lint import tree

# The number of files in the largest cycle of each folder that has one.
LARGEST = {
    "net/tcp": 4,
    "cluster/link": 4,
    "api/http": 3,
    "api/grpc": 2,
    "node/conf": 3,
}


def largest_cycle(graph):
    """Returns the files of the largest strongly connected component with more than one file."""
    def reachable(start):
        seen, todo = set(), [start]
        while todo:
            new = graph.get(todo.pop(), set()) - seen
            seen |= new
            todo += new
        return seen

    reach = {member: reachable(member) for member in graph}
    return max((sorted(m for m in reach[member] if member in reach.get(m, ())) for member in graph), key=len, default=[])


def test_cycles():
    faults = []
    for folder in tree.layers():
        cycle, allowed = largest_cycle(tree.call_graph(folder)), LARGEST.get(folder, 0)
        if len(cycle) > allowed:
            faults.append(f"lib/{folder}: {len(cycle)} files call each other in a cycle, but at most {allowed} may: "
                          f"{' '.join(path.name for path in cycle)}")
        elif len(cycle) < allowed:
            faults.append(f"lib/{folder}: the largest cycle has shrunk to {len(cycle)} files; lower its entry in LARGEST")
    assert not faults, "\n".join(faults)
    assert tree.layers()
