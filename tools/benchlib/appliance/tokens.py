# SPDX-License-Identifier: Apache-2.0
"""Measures the server's CPU time for chunks that are ready together, and for tokens, against nats-server.

A response has 100 chunks of 64 bytes, and the clients use Go and kernel sockets. The SDK merges chunks that are ready together.
A *token* is a chunk that is sent alone, as a language model sends it. Only the tokens compare single messages with single
messages. The figures are the server's CPU time for a job, in µs.
"""
from .. import common, job_rates
from ..results import Figure

TITLE = 'Chunks and tokens'
SECONDS = 2
FIGURES = [Figure(f'{job_rates.LOADS[load].text}; {job_rates.WAYS[way].text}', f'{load}-{way}', 'cpu')
           for load in ('chunks', 'tokens') for way in job_rates.LOADS[load].ways]


def measure(args, found):
    common.require_programs({'etcdctl': 'etcd-client'})
    job_rates.measure(args, found, ['chunks', 'tokens'])
    return [('nats-server', common.output_of(args.nats_server, '--version'))]
