# SPDX-License-Identifier: Apache-2.0
"""Measures the server's CPU time for chunks that are ready together, and for tokens, against nats-server.

A response has 100 chunks of 64 bytes, and the clients use Go and kernel sockets, as in [Jobs](jobs.md). The SDK merges chunks
that are ready together into one message, whereas each chunk of nats-server's core request/reply is a message. A *token* is a
chunk that is sent alone, as a language model sends it: each of 256 jobs pauses for 10 ms before each chunk. Only the tokens
compare single messages with single messages.
"""
from .. import common, job_rates

TITLE = 'Chunks and tokens'
SECONDS = 2
TARGETS = []
FIGURES = {(f'{load}-{way}', 'cpu'): f"the server's CPU time for a job, µs: {job_rates.LOADS[load].text}; "
                                     f'{job_rates.WAYS[way].text}'
           for load in ('chunks', 'tokens') for way in job_rates.LOADS[load].ways}


def measure(args, found):
    common.require_programs({'etcdctl': 'etcd-client'})
    job_rates.measure(args, found, ['chunks', 'tokens'])
    return [('nats-server', common.output_of(args.nats_server, '--version'))]
