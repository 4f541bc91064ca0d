/* SPDX-License-Identifier: Apache-2.0 */

/* gRPC status codes for the results of queue operations. */

#include <api/grpc/status.h>
#include <api/rpc/queue_status.h>

int rp_rpc_queue_status_code(enum rp_qstatus status)
{
	switch (status) {
	case RP_Q_OK:
	case RP_Q_NOT_FOUND:
		return RP_GRPC_OK;
	case RP_Q_DEADLINE:
		return RP_GRPC_DEADLINE_EXCEEDED;
	case RP_Q_TOO_LARGE:
	case RP_Q_INVALID:
	case RP_Q_CHUNK_ATTRIBUTES:
		return RP_GRPC_INVALID_ARGUMENT;
	case RP_Q_QUEUE_DEPTH:
	case RP_Q_GROUP_DEPTH:
	case RP_Q_OUTCOMES_FULL:
	case RP_Q_QUEUE_BYTES:
	case RP_Q_QUEUE_BUFFERS:
	case RP_Q_LIMIT:
	case RP_Q_LINK_FULL:
	case RP_Q_DISK_FULL:
	case RP_Q_DURABLE_LIMIT:
	case RP_Q_QUOTA_QUEUES:
	case RP_Q_QUOTA_MEMORY:
	case RP_Q_QUOTA_DISK:
		return RP_GRPC_RESOURCE_EXHAUSTED;
	case RP_Q_NO_CONSUMER:
	case RP_Q_INCAPABLE:
	case RP_Q_GAP:
	case RP_Q_NOT_A_JOB:
	case RP_Q_NOT_LIVE:
	case RP_Q_NOT_HOLDER:
		return RP_GRPC_FAILED_PRECONDITION;
	case RP_Q_DENIED:
		return RP_GRPC_PERMISSION_DENIED;
	case RP_Q_EXISTS:
	case RP_Q_HAS_RUN:
		return RP_GRPC_ALREADY_EXISTS;
	case RP_Q_NO_DISPATCHER:
	case RP_Q_STALL:
	case RP_Q_STOPPING:
	case RP_Q_UNREACHABLE:
	case RP_Q_APART:
	case RP_Q_FEW_COPIES:
	case RP_Q_CONVERTING:
	case RP_Q_OFFLINE:
		return RP_GRPC_UNAVAILABLE;
	case RP_QSTATUS_COUNT:
		break;
	}
	return RP_GRPC_UNKNOWN;
}
