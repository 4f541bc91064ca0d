libringpost(3)

# NAME

libringpost - use the queues of a Ringpost node through shared memory

# SYNOPSIS

```
#include <ringpost/client.h>

cc program.c $(pkg-config --cflags --libs ringpost)
```

# DESCRIPTION

A client connects to the unix socket that the option _shm.socket_ of
*ringpostd*(8) names, logs in, and then exchanges messages with one of the
node's shards through shared memory.

Requests are asynchronous. A request waits in the client's ring until
*rp_client_flush*() or *rp_client_poll*(), and its result arrives as an event.
Only *rp_client_connect*() and *rp_client_poll*() can block. The library starts
no thread, and reconnects while the program polls. Only one thread at a time may
use a client.

The header documents every parameter and field. Later versions append fields to
the structs, so zero a struct before setting its fields.

## Connections

*rp_client_connect*(_options_, _error_, _error_size_)
	Connects and logs in. Returns NULL, sets _errno_ and writes the cause to
	_error_ on failure.

*rp_client_poll*(_client_, _events_, _max_, _timeout_ms_)
	Flushes the requests and returns up to _max_ events, whose pointers are
	valid until the next call. A timeout of 0 does not wait, and -1 has no limit.

*rp_client_flush*(_client_)
	Passes the requests to the node.

*rp_client_fd*(_client_)
	Returns a descriptor for an event loop. Before the first wait, and whenever
	the descriptor is readable, poll with a timeout of 0 until no event is left.

*rp_client_pending*(_client_)
	Returns the number of batches, acks and jobs without a result.

*rp_client_close*(_client_)
	Flushes the requests, disconnects, and frees the client.

## Publishing

*rp_client_queue_open*(_client_, _name_), *rp_client_queue_close*(_queue_)
	Create and free a handle for a queue.

*rp_client_publish*(_queue_, _key_, _key_bytes_, _value_, _value_bytes_)
	Publishes a message, and returns its number. The messages for one queue
	between two flushes form a batch, which is stored or refused as a whole.

*rp_client_publish_message*(_queue_, _message_)
	Publishes a message with headers.

*rp_client_reserve*(_queue_, _key_, _key_bytes_, _value_bytes_, _value_)
	Publishes a message whose value the caller writes in place, before the
	client's next call.

*rp_client_unreserve*(_queue_)
	Abandons the message that the previous call has reserved.

## Consuming

*rp_client_subscribe*(_client_, _name_, _settings_), *rp_client_unsubscribe*(_consumer_)
	Start and end a consumer. The default _name_ is HOST:PID. With _exact_slots_,
	a delivery keeps its slot until the program has ended the delivery.

*rp_client_set_slots*(_consumer_, _slots_)
	Changes the prefetch. With 0, the consumer is not ready.

*rp_client_stop*(_consumer_)
	Stops the deliveries to a consumer, which keeps its messages and jobs.

*rp_client_header_next*(_event_, _position_, _header_)
	Reads the next header of a delivered message or job.

*rp_client_ack*(_consumer_, _id_)
	Removes a delivered message from its queue. For a job, sends an empty last
	chunk.

*rp_client_retry*(_consumer_, _id_, _delay_ms_, _reason_)
	Returns a message to its queue, for any consumer after a delay.

*rp_client_reject*(_consumer_, _id_, _reason_)
	Returns a message to its queue, for other consumers only.

*rp_client_return*(_consumer_, _id_)
	Returns a message that the program has not begun, and counts no attempt.
	Needs _exact_slots_.

*rp_client_release*(_consumer_, _id_)
	Frees the exact slot of a delivery whose work has stopped after a revocation
	or a disconnect.

*rp_client_fault*(_consumer_, _id_)
	Marks the coming result of a delivery as the worker's own fault.

## Jobs

*rp_client_submit*(_client_, _job_), *rp_client_cancel*(_client_, _number_)
	Submit a job with a deadline, and cancel the job.

*rp_client_respond*(_consumer_, _id_, _data_, _data_bytes_, _last_)
	Sends a response chunk for a delivered job. The last chunk completes the job.

*rp_client_fail*(_consumer_, _id_, _code_, _reason_)
	Fails a delivered job. No other worker tries the job.

# EVENTS

*RP_CLIENT_MESSAGE*
	A consumer has received a message, or a job if _left_us_ is not 0. A job
	also has a _job_id_, and its waiting time in _waited_us_.

*RP_CLIENT_CONFIRMED*
	The _count_ publishes or responses from number _id_ on have ended with
	_status_.

*RP_CLIENT_SETTLED*
	The node has processed _count_ acks, retries, rejects or returns.

*RP_CLIENT_REVOKED*
	The node has taken a message back, for example a cancelled job.

*RP_CLIENT_ENDED*
	The node has refused or ended a subscription.

*RP_CLIENT_JOB_OUTPUT*, *RP_CLIENT_JOB_DONE*
	A submitted job has produced a chunk, or has ended with _status_. A failed
	job has a _code_ and a _reason_.

*RP_CLIENT_WRITABLE*
	A request that failed with *-EAGAIN* can be repeated.

*RP_CLIENT_DISCONNECTED*, *RP_CLIENT_CONNECTED*
	The connection was lost or restored. After a loss, each pending request ends
	with *RP_CLIENT_UNKNOWN*, and may or may not have been executed.

# ERRORS

Requests return a negative error number.

*-EAGAIN*
	The ring is full, the connection is down, or the requester of this job is
	behind. The request was not made.

*-EINVAL*
	A queue name or a message key does not have 1 to 255 bytes without a slash, a
	failure code is invalid, or a struct has a field that the library does not
	know. The consumer has stopped for good, or lacks _exact_slots_.

*-EMSGSIZE*
	The value exceeds the node's _limits.message_bytes_, or the headers exceed
	60,000 bytes.

*-ENOENT*
	The consumer no longer has the message that it wants to return, or the
	previous call has reserved no message that could be abandoned.

*-ENOTCONN*
	The consumer has lost its connection or subscription. The node redelivers
	the message.

# ENVIRONMENT

*RINGPOST_SOCKET*
	The socket, unless the options name one. The default is
	_/run/ringpost/client.sock_.

# SEE ALSO

*ringpostd*(8), *ringpostctl*(1), /usr/share/doc/ringpost/reference/libringpost.md
