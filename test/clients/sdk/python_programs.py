# SPDX-License-Identifier: Apache-2.0
"""The scenarios of python_cases.py that need a process of their own.

    python_programs.py NAME
"""
import sys

if sys.argv[1] == "under_gevent":
    from gevent import monkey
    monkey.patch_all()

import asyncio
import os
import threading
import time

import ringpost

URL = os.environ["RP_URL"]
NAME = sys.argv[1]


def under_gevent():
    """Neither the application nor a handler sees a client's event loop, for which Django would refuse queries."""
    import gevent

    def use_asyncio(_=None):
        assert asyncio._get_running_loop() is None
        assert sys.get_asyncgen_hooks() == (None, None)
        return asyncio.run(asyncio.sleep(0, b"own loop"))

    def fork(_):
        child = os.fork()
        if child == 0:
            time.sleep(0.3)  # The client's greenlets get their turn in the child.
            sys.exit(7)
        return b"%d" % os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])

    with ringpost.connect_blocking(URL) as rp, ringpost.connect_blocking(URL) as other:
        workers = [gevent.spawn(rp.work, NAME, use_asyncio), gevent.spawn(rp.work, "gevent_fork", fork)]
        use_asyncio()
        assert other.call(NAME) == b"own loop"
        assert gevent.spawn(use_asyncio).get() == b"own loop"
        assert other.call("gevent_fork") == b"7"
        rp.stop()
        gevent.joinall(workers, raise_error=True)
    use_asyncio()


def without_main_thread():
    def serve():
        threading.main_thread().join()
        with rp:
            rp.work(NAME, lambda _: b"never")

    rp = ringpost.connect_blocking(URL)
    threading.Thread(target=serve).start()


def exiting_async_handler():
    async def handle(_):
        sys.exit(3)

    async def main():
        async with ringpost.connect(URL) as rp:
            await rp.work(NAME, handle)

    asyncio.run(main())


def leaving_a_child():
    """Dies during its first job. A child of the handler lives until the end of the standard input."""
    def handle(_):
        if os.fork() == 0:
            sys.stdin.read()
        os._exit(0)

    with ringpost.connect_blocking(URL) as rp:
        rp.work(NAME, handle)


globals()[NAME]()
