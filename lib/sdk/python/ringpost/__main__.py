# SPDX-License-Identifier: Apache-2.0
"""The command `ringpost worker MODULE:APP`, which is also `python -m ringpost worker MODULE:APP`."""
import argparse
import asyncio
import os
import signal
import sys

from . import __version__
from ._definition import Definition
from ._exit import GRACE_S
from ._loading import NoApp, load_app
from ._processes import CANCEL_GRACE_S, ProcessSettings, resident_mib
from ._protocol import JobError, check_integer, check_seconds
from ._readiness import Readiness
from ._service import ServiceOptions
from ._slots import SLOTS_MAX
from ._starts import StartError


def main() -> None:
    """Runs the command line. The status is 0 after a graceful stop, 1 after a failure and 2 for a wrong command line."""
    parser = argparse.ArgumentParser(prog="ringpost", description="Runs the functions of a ringpost.App.")
    parser.add_argument("--version", action="version", version=f"ringpost {__version__}")
    worker = parser.add_subparsers(required=True, dest="command").add_parser(
        "worker", help="run functions until SIGTERM or SIGINT",
        description="Runs an app's functions. After SIGTERM or SIGINT, the worker finishes its work and exits. "
                    "RINGPOST_SERVERS names the nodes, unless the app does.")
    _add_arguments(worker)
    options = parser.parse_args()
    try:
        readiness = Readiness(options.ready_file)
    except OSError as error:
        worker.error(f"--ready-file: {error}")
    try:
        processes = _process_settings(options)
    except ValueError as error:
        worker.error(str(error))
    try:
        app = load_app(options.app)
    except NoApp as error:
        worker.error(str(error))

    try:
        if processes:
            _check_use_of_processes(options, app._definitions_by_queue(options.queue))
        slots = 1 if options.slots is None else options.slots
        rule = app._exit_rule(options.exit_if_stuck, options.exit_grace)
        service_options = ServiceOptions(slots, rule, options.capability, options.name, processes, readiness, options.at_most_once)
        asyncio.run(app._work(options.queue, service_options))
    except ValueError as error:
        worker.error(str(error))
    except (JobError, StartError) as error:
        sys.exit(f"ringpost worker: {error}")
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)


def _add_arguments(worker: argparse.ArgumentParser) -> None:
    worker.add_argument("app", metavar="MODULE:APP", help="the module, from the current directory, and its app, as in tasks:app")
    worker.add_argument("--slots", type=int, metavar="N",
                        help="the functions that run at a time for each queue; a batch function sets its own (default: 1)")
    worker.add_argument("--queue", action="append", help="serve only this queue; may be repeated (default: all of the app's)")
    worker.add_argument("--capability", action="append", default=[], metavar="NAME",
                        help="offer this capability to jobs with `need`; may be repeated")
    worker.add_argument("--name", help="what operators see (default: HOST:PID)")
    worker.add_argument("--at-most-once", action=argparse.BooleanOptionalAction,
                        help="if this worker crashes, fail its jobs that are not idempotent, so that they never run twice; "
                             "tasks are retried in any case (default: on, except for idempotent batch functions)")
    worker.add_argument("--exit-if-stuck", type=float, metavar="SECONDS",
                        help="exit with status 1 if a function still runs this long after a cancellation or a timeout")
    worker.add_argument("--exit-grace", type=float, metavar="SECONDS",
                        help="how long such an exit waits for the other functions "
                             f"(default: the longest time limit, and at least {GRACE_S})")
    worker.add_argument("--ready-file", metavar="PATH",
                        help="keep this file from the end of the start until the stop, for a readiness probe")
    children = worker.add_argument_group("child processes")
    children.add_argument("--processes", type=int, metavar="N",
                          help="run the blocking functions of each queue in N child processes, each of which runs one call "
                               "or batch at a time (default: use threads)")
    children.add_argument("--cancel-grace", type=float, metavar="SECONDS",
                          help=f"kill a child whose call still runs this long after a cancellation (default: {CANCEL_GRACE_S})")
    children.add_argument("--max-runs", type=int, metavar="N", help="replace a child after at most N calls or batches")
    children.add_argument("--max-memory", type=int, metavar="MIB",
                          help="replace a child that has more resident memory than this after a call")


def _process_settings(options: argparse.Namespace) -> ProcessSettings | None:
    """Returns the settings of the children, or None for threads. Raises ValueError."""
    limits = {"--max-runs": options.max_runs, "--max-memory": options.max_memory}
    if options.processes is None:
        for flag, value in (*limits.items(), ("--cancel-grace", options.cancel_grace)):
            if value is not None:
                raise ValueError(f"{flag} applies only to child processes; add --processes")
        return None
    if os.name != "posix":
        raise ValueError("--processes needs a POSIX system; use --slots")
    for flag, value in limits.items():
        if value is not None and value < 1:
            raise ValueError(f"{flag} must be at least 1, but is {value}; omit the option for no limit")
    if options.max_memory and not resident_mib(os.getpid()):
        raise ValueError("--max-memory needs the /proc of Linux; use --max-runs")
    count = check_integer("--processes", options.processes, 1, SLOTS_MAX)
    grace_s = CANCEL_GRACE_S if options.cancel_grace is None else check_seconds("--cancel-grace", options.cancel_grace)
    return ProcessSettings(options.app, os.getcwd(), dict(os.environ), count, grace_s, options.max_runs, options.max_memory)


def _check_use_of_processes(options: argparse.Namespace, queues: dict[str, list[Definition]]) -> None:
    """Raises ValueError if --processes, or --slots beside it, would have no effect."""
    in_parent = [definitions for definitions in queues.values() if all(d.is_async for d in definitions)]
    if len(in_parent) == len(queues):
        raise ValueError("--processes has no effect, because async functions stay in the parent; remove the option, "
                         "and start several workers")
    if options.slots is not None and all(definitions[0].batch_size for definitions in in_parent):
        raise ValueError("--slots has no effect, because a queue with blocking functions gets its slots from --processes; "
                         "remove --slots")


if __name__ == "__main__":
    main()
