# SPDX-License-Identifier: Apache-2.0
"""The shop's function, on a queue of its own.

DjangoHook closes stale database connections around each run, as Django does around each request.
Without the hook, a restart of the database would fail every later task of the worker.
"""
import time

import ringpost
from ringpost.django import DjangoHook

from shop.models import Order

app = ringpost.App(queue="tasks-shop", hooks=[DjangoHook()])

@app.function(time_limit=3600)
def make_report(order_id: int) -> list[str]:
    dishes = Order.objects.get(id=order_id).dishes.split()
    if not dishes:
        raise ringpost.Fail("BAD_INPUT", "the order is empty")    # no further attempt
    report = []
    for dish in dishes:
        if ringpost.current_job().cancelled:
            break
        time.sleep(0.1)    # stands for real work
        report.append(dish.upper())
    return report
