# SPDX-License-Identifier: Apache-2.0
"""One view submits a task under the order's id, and the other finds the task by that id.

Each call has a timeout, because gunicorn kills a worker that waits 30 s for a node.
Ringpost sees the whole application as one user, so a real view must check that the order belongs to its user.
With ATOMIC_REQUESTS or within transaction.atomic(), submit in transaction.on_commit().
"""
import ringpost
from django.core.wsgi import get_wsgi_application
from django.http import JsonResponse
from django.urls import path

application = get_wsgi_application()    # A real project has this line in wsgi.py.

from shop.models import Order
from shop.tasks import make_report

def orders(request):
    order = Order.objects.create(dishes=request.body.decode())
    try:
        make_report.options(id=str(order.id), timeout=10).submit(order.id)
    except ringpost.JobError as error:
        return JsonResponse({"error": error.code}, status=503)
    return JsonResponse({"url": f"/reports/{order.id}"}, status=202)

def report(request, order_id):
    task = make_report.task(str(order_id))
    try:
        status = task.cancel(timeout=10) if request.method == "DELETE" else task.status(timeout=10)
        if status.state == "succeeded":
            return JsonResponse({"report": task.result(timeout=10)})
        if status.state == "failed":
            return JsonResponse({"error": str(status.error)}, status=422)
        return JsonResponse({"state": status.state})
    except ringpost.JobError as error:
        return JsonResponse({"error": error.code}, status=404 if error.code == ringpost.codes.NOT_FOUND else 503)

urlpatterns = [path("orders", orders), path("reports/<int:order_id>", report)]
