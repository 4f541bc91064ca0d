# SPDX-License-Identifier: Apache-2.0
"""The hook that continues a caller's OpenTelemetry trace in the worker."""
import contextlib
from collections.abc import Iterator

from opentelemetry import context, propagate, trace

from ._job import Job
from ._runs import Hook, Run


class TracingHook(Hook):
    """Sends the caller's trace context with each call, and gives each run a span in the caller's trace.

    The span has the function's name, and records the function's exception. A batch of several items has such a span for
    each item. The spans that the batch function itself starts belong to one further span, which links to the others.

    Args:
        tracer_provider: The source of the spans. The default is the global provider.
    """

    def __init__(self, tracer_provider: trace.TracerProvider | None = None) -> None:
        self._tracer = trace.get_tracer("ringpost", tracer_provider=tracer_provider)

    def add_headers(self, headers: dict[str, str]) -> None:
        propagate.inject(headers)

    @contextlib.contextmanager
    def wrap(self, run: Run) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            callers = [propagate.extract({name.lower(): value for name, value in job.headers.items()}) for job in run.jobs]
            spans = [stack.enter_context(self._start_span(run, job, caller)) for job, caller in zip(run.jobs, callers)]
            if len(spans) == 1:
                current = trace.set_span_in_context(spans[0], callers[0])
            else:
                # The batch belongs to no single caller, so it gets nobody's baggage.
                batch = self._tracer.start_span(f"{run.function} batch", context.Context(),
                                                links=[trace.Link(span.get_span_context()) for span in spans])
                current = trace.set_span_in_context(stack.enter_context(batch), context.Context())
            stack.callback(context.detach, context.attach(current))
            yield

    def _start_span(self, run: Run, job: Job, caller: context.Context) -> trace.Span:
        attributes: dict[str, str | int] = {
            "messaging.system": "ringpost", "messaging.operation.type": "process", "messaging.destination.name": run.queue,
            "messaging.message.id": str(job.id) if job.key is None else job.key, "ringpost.attempt": job.attempt}
        if run.is_batch:
            attributes["messaging.batch.message_count"] = len(run.jobs)
        return self._tracer.start_span(run.function, caller, trace.SpanKind.CONSUMER, attributes)
