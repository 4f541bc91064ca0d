# SPDX-License-Identifier: Apache-2.0
"""Counts the bytes that programs copy, from profiles of callgrind.

callgrind reports how often each instruction ran, and objdump shows which instructions are vector stores or string moves.
That finds every copy routine, even an inlined one. memset is left out, because it creates data and copies none.
"""
import collections
import functools
import re

from . import common

CALLGRIND = ['valgrind', '-q', '--tool=callgrind', '--fair-sched=try', '--dump-instr=yes', '--dump-line=no', '--compress-pos=no',
             '--compress-strings=no', '--separate-callers1=*memcpy*', '--separate-callers1=*memmove*']
# The vector loop of glibc's memcpy stores 8 % of a frame twice. This launcher makes memcpy use a string move instead.
EXACT_MEMCPY = ['env', 'GLIBC_TUNABLES=glibc.cpu.x86_rep_movsb_threshold=1024']
# The calls of memcpy are named by this prefix and their caller.
MEMCPY_IN = 'memcpy in '
# callgrind counts each round of a string move as one instruction.
STORE = re.compile(r'^ *([0-9a-f]+):\t(?:v?mov(?:dq[au]|[au]p[sd]|ntdq|ntp[sd]) +%([xy])mm\d+,.*\(|rep movs([bq]))', re.M)
STORE_BYTES = {'x': 16, 'y': 32, 'b': 1, 'q': 8}
# The libraries that are the device.
DEVICE = re.compile(r'/librte_(vhost|net_vhost|net_virtio|net_af_packet)\.so')


@functools.cache
def stores_of(program):
    """Returns {address: bytes stored} for the instructions of a program or library that can copy in bulk."""
    text = common.sh('objdump', '--disassemble', '--no-show-raw-insn', program)
    return {int(m[1], 16): STORE_BYTES[m[2] or m[3]] for m in STORE.finditer(text)}


def copied_bytes(profile):
    """Returns {function: bytes} for one profile, without the copies of the device."""
    counts, program, function, is_call = collections.defaultdict(list), '', '', False
    for line in profile.read_text(errors='replace').splitlines():
        if line.startswith('ob='):
            program = line[3:]
        elif line.startswith('fn='):
            function = line[3:]
        elif line.startswith('0x') and not is_call and program.startswith('/') and 'memset' not in function:
            address, count = line.split()[:2]
            counts[program].append((int(address, 16), int(count), function))
        # The line after a call holds the cost of the called function.
        is_call = line.startswith('calls=')
    # A driver also copies by calling the C library.
    drivers = {name for program, instructions in counts.items() if DEVICE.search(program) for _, _, name in instructions}
    found = collections.Counter()
    for program, instructions in counts.items():
        for address, count, function in instructions if not DEVICE.search(program) else ():
            name = re.sub(r"^.*mem(?:cpy|move).*?'", MEMCPY_IN, function)
            is_by_driver = name.startswith(MEMCPY_IN) and name.removeprefix(MEMCPY_IN) in drivers
            if not is_by_driver:
                found[name] += count * stores_of(program).get(address, 0)
    return found
