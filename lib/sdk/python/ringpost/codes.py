# SPDX-License-Identifier: Apache-2.0
"""The values of JobError.code that Ringpost itself uses. A handler can also choose codes of its own.

    except ringpost.JobError as error:
        if error.code == ringpost.codes.OVERLOADED:
            ...
"""
from typing import Final

# The requester or an operator has cancelled the job or task, or the client was closed.
CANCELLED: Final = "CANCELLED"
# A job's deadline, a task's ack timeout or a function's time limit has passed.
DEADLINE_EXCEEDED: Final = "DEADLINE_EXCEEDED"
# The id of a submission belongs to a task with other data.
ID_REUSED: Final = "ID_REUSED"
# No other code applies.
INTERNAL: Final = "INTERNAL"
# The queue's name, an attribute or an argument of a function is invalid.
INVALID_ARGUMENT: Final = "INVALID_ARGUMENT"
# No worker has the needed capabilities, or fail_fast has found no worker.
NO_WORKER: Final = "NO_WORKER"
# The id of a task is unknown, or its outcome has expired.
NOT_FOUND: Final = "NOT_FOUND"
# A node has failed. The job may have run, or the queue may have the task or message.
OUTCOME_UNKNOWN: Final = "OUTCOME_UNKNOWN"
# The queue has shed the job or is full, or the node has reached a limit.
OVERLOADED: Final = "OVERLOADED"
# The user lacks the permission for the queue, or the login is refused.
PERMISSION_DENIED: Final = "PERMISSION_DENIED"
# Every capable worker has rejected the job, or a worker has rejected the task's attempt.
REJECTED: Final = "REJECTED"
# The data, a chunk or a task's result exceeds the size limit.
TOO_LARGE: Final = "TOO_LARGE"
# No node could take the request. Nothing was enqueued.
UNAVAILABLE: Final = "UNAVAILABLE"
# The node is too old for the request.
UNIMPLEMENTED: Final = "UNIMPLEMENTED"
# The handler has raised an exception.
WORKER_ERROR: Final = "WORKER_ERROR"
# The worker has disappeared after it had started the job or task.
WORKER_LOST: Final = "WORKER_LOST"
