/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The I/O engine of one connection, used by both the server and the gRPC client.
 *
 * The engine reads from the socket in bounded time slices and feeds the bytes to an nghttp2
 * session. Output is collected during a loop iteration and written in one batch at the end. A
 * connection without a session, such as an HTTP/1.1 connection, receives its raw input through the
 * `input` callback.
 *
 * The owner embeds a struct http_io and receives events through struct http_io_ops. A callback must
 * never free the struct http_io. All functions run on the thread of the event loop.
 */

#include <nghttp2/nghttp2.h>

#include <base/util/list.h>
#include <base/util/bytebuf.h>
#include <api/http/heap.h>
#include <api/http/socket.h>

/* The size and the number of the writes of one connection in one loop iteration. */
#define HTTP_WRITE_BYTES (128u << 10)
#define HTTP_WRITES_MAX 8
/* The size and the number of the reads of one connection in one time slice. */
#define HTTP_READ_BYTES (64u << 10)
#define HTTP_READS_MAX 8
/*
 * A few bytes can request a lot of work, so the read size shrinks when the input of one read took
 * longer than this.
 */
#define HTTP_READ_NS (2 * RP_NS_PER_MS)
#define HTTP_READ_BYTES_MIN 1024u
#define HTTP_READ_BYTES_FIRST 8192u
/* The output that may be queued between two flushes before senders see backpressure. */
#define HTTP_SPACE_BYTES (256u << 10)
/* Reading stops when this many frames wait behind a blocked socket. */
#define HTTP_FRAMES_WAITING_MAX 4096
/**
 * With this private HTTP/2 setting, a client says that it chooses its server itself, and is never
 * turned away. Other servers ignore the setting (RFC 9113, 6.5.2).
 */
#define HTTP_SETTING_CHOOSES_SERVER 0xf272

struct h2_stream;
struct http_io;

/** The reasons for which a stream rejects its input. */
enum h2_input_error {
	H2_INPUT_BAD_FLAG,  /**< The compression flag of a message is neither 0 nor 1. */
	H2_INPUT_TOO_LARGE, /**< A message is larger than the stream's `message_bytes_max`. */
	H2_INPUT_TRUNCATED, /**< The stream ended inside a message. */
	H2_INPUT_NO_MEMORY, /**< Buffered input exceeds `in_bytes_max`, or an allocation failed. */
};

/** The events that the engine reports to its owner. */
struct http_io_ops {
	/** Delivers one complete message. `data` is valid during the call. */
	void (*message)(struct h2_stream *s, bool compressed, const uint8_t *data, size_t length);
	/** Delivers a part of the body of a raw stream. */
	void (*body)(struct h2_stream *s, const uint8_t *data, size_t length);
	/** Reports the peer's END_STREAM, after all earlier input has been delivered. */
	void (*half_closed)(struct h2_stream *s);
	/** Reports a rejected message of `length` bytes. The stream discards all further input. */
	void (*bad_input)(struct h2_stream *s, enum h2_input_error why, size_t length);
	/**
	 * Submits trailers after the last message. If NULL, the last DATA frame ends the stream.
	 */
	void (*trailers)(struct h2_stream *s);
	/** Reports that the message for which h2_stream_fits() returned false fits now. */
	void (*space)(struct h2_stream *s);
	/** Reports that the kernel has accepted the last byte of the message with this cookie. */
	void (*written)(struct h2_stream *s, uint64_t cookie);
	/**
	 * Reports the end of a stream. The owner calls h2_stream_release() and frees the stream.
	 */
	void (*stream_closed)(struct h2_stream *s, uint32_t error_code);
	/** Runs before each flush, so that the owner can add output. May be NULL. */
	void (*before_flush)(struct http_io *io);
	/** Runs after each flush that leaves the connection alive. May be NULL. */
	void (*after_flush)(struct http_io *io);
	/** Delivers input while the connection has no HTTP/2 session. */
	void (*input)(struct http_io *io, const uint8_t *data, size_t length);
	/** Reports the end of input. Returns true to keep the connection open. May be NULL. */
	bool (*ended)(struct http_io *io);
	/**
	 * Reports that all output is sent and that the engine waits for the peer to close. The
	 * owner must limit that wait with a timer. If NULL, the engine does not wait.
	 */
	void (*linger)(struct http_io *io);
	/**
	 * Reports the end of the connection, once. The owner frees the connection in a later task.
	 * `error` is -errno, or 0 for an orderly end.
	 */
	void (*lost)(struct http_io *io, int error, const char *reason);
	/**
	 * Runs in the outermost http_io_leave() if `orphan` is set. The owner may free `io` here.
	 */
	void (*orphaned)(struct http_io *io);
	/**
	 * Asks for a time slice, in which the owner sets `deadline_ns` and calls http_io_work(),
	 * now or later. An owner that sets this function makes the connection preemptible, and
	 * must set `want_flush`, `resume` and `worked` too.
	 */
	void (*want_work)(struct http_io *io);
	/** Asks the owner to call http_io_flush(), now or later. */
	void (*want_flush)(struct http_io *io);
	/** Continues with input that the owner has buffered itself. */
	void (*resume)(struct http_io *io);
	/** Reports the end of http_io_work(). */
	void (*worked)(struct http_io *io);
};

/** The position in the input, which lets a time slice end between any two HTTP/2 frames. */
struct http_framing {
	/** The remaining bytes of the client's preface, or of a frame's payload. */
	size_t left_bytes;
	size_t length;	     /**< The payload's length, as far as the frame's header has arrived. */
	unsigned head_bytes; /**< The part of that header which has arrived. */
};

struct http_io {
	struct http_socket socket;
	struct rp_loop *loop;
	nghttp2_session *session; /**< NULL unless the connection speaks HTTP/2. */
	const struct http_io_ops *ops;
	struct rp_loop_task flush_task, read_task;
	struct rp_list streams;	      /**< All streams, oldest first. */
	struct rp_list space_waiters; /**< Streams that wait for the `space` callback. */
	struct rp_list unmarked;  /**< Framed messages with a cookie whose `mark` is not set yet. */
	struct rp_list written;	  /**< Messages with a cookie that wait to reach the kernel. */
	struct rp_list postponed; /**< Streams whose input waits for the next time slice. */
	struct rp_bytebuf unparsed; /**< Frames that wait for the next time slice. */
	struct http_framing framing;
	uint64_t flush_deadline_ns; /**< The time after which a flush starts no further write. */
	uint64_t deadline_ns;	    /**< The end of the current time slice. */
	bool out_of_time;	    /**< No slice is running, so further requests must wait. */
	size_t heap_bytes;	    /**< The memory that the connection uses; see heap.h. */
	size_t stream_count;
	size_t unflushed_bytes; /**< Output queued since the last complete flush. */
	size_t out_bytes;	/**< Queued output that has not been passed to the socket. */
	size_t in_bytes;	/**< Incomplete messages and buffered input of all streams. */
	size_t in_bytes_max;	/**< The limit of `in_bytes`. The owner sets this field. */
	/** Above this value of `in_bytes`, paused streams stop renewing the connection's window. */
	size_t in_window_bytes;
	int32_t peer_window_max; /**< The largest connection window that the peer has granted. */
	uint64_t last_input_ns;	 /**< The loop time of the last successful read. */
	size_t read_bytes;	 /**< The size of the next read. */
	uint64_t messages_in, messages_out;
	unsigned depth; /**< The nesting depth of http_io_enter(). */
	bool orphan;	/**< The owner wants the `orphaned` callback when `depth` reaches 0. */
	bool dead;	/**< The connection has ended and performs no more I/O. */
	bool closing;	/**< The connection ends when the queued output has been written. */
	bool is_muted;	/**< The session's output is withheld. */
	bool lingering; /**< All output is written; input is discarded until the peer closes. */
	int end_error;	/**< The error that `lost` reports after an orderly close. */
};

/** Initializes `io` with a closed socket and no session. `ops` must outlive `io`. */
void http_io_init(struct http_io *io, struct rp_loop *loop, const struct http_io_ops *ops);

/** Installs the nghttp2 callbacks for DATA and stream closure. The owner adds the others. */
void http_io_set_callbacks(nghttp2_session_callbacks *callbacks);

/**
 * Queues the initial SETTINGS frame with `count` entries, and sets the connection's receive window.
 * @return 0 or a negative nghttp2 error code.
 */
int http_io_submit_settings(struct http_io *io, const nghttp2_settings_entry *entries, size_t count,
	uint32_t conn_window_bytes);

/** Keeps `io` alive across callbacks that may close the connection, until http_io_leave(). */
static inline void http_io_enter(struct http_io *io)
{
	io->depth++;
}

/** Ends the protection of http_io_enter(). `io` may have been freed when this function returns. */
void http_io_leave(struct http_io *io);

/** Handles epoll events. Pass this function to http_socket_open(), with `io` as `ctx`. */
void http_io_on_events(void *ctx, uint32_t events);

/** Runs one time slice: processes postponed input, then reads from the socket. */
void http_io_work(struct http_io *io);

/**
 * Requests a time slice at the end of this loop iteration. The function does nothing if the
 * connection is dead.
 */
void http_io_post_work(struct http_io *io);

/** Ends the slice of a preemptible connection if its time is up. Call this after each request. */
static inline void http_io_check_time(struct http_io *io)
{
	if (io->ops->want_work && rp_loop_clock_ns() >= io->deadline_ns)
		io->out_of_time = true;
}

/**
 * Feeds received bytes to the HTTP/2 session, and keeps the frames for which the time slice is too
 * short. A protocol error closes the connection.
 */
void http_io_input(struct http_io *io, const uint8_t *data, size_t length);

/**
 * Writes queued output, and notifies the streams that wait for space, until about `deadline_ns`.
 */
void http_io_flush(struct http_io *io, uint64_t deadline_ns);

/** Returns true if a flush that has done `count` writes must leave the rest for another flush. */
static inline bool http_io_flush_is_over(const struct http_io *io, int count)
{
	return count == HTTP_WRITES_MAX ||
	       (count > 0 && rp_loop_clock_ns() >= io->flush_deadline_ns);
}

/** Schedules a flush of all queued output for the end of this loop iteration. */
void http_io_post_flush(struct http_io *io);

/** Marks the connection dead and calls `lost` with `error` and `reason`, unless already dead. */
void http_io_lost(struct http_io *io, int error, const char *reason);

/**
 * Calls `stream_closed` for every stream, with the HTTP/2 error code `error_code` (RFC 9113,
 * section 7). The callback must remove the stream from `io->streams`.
 */
void http_io_close_streams(struct http_io *io, uint32_t error_code);

/** Works as http_io_close_streams() until `deadline_ns`. Returns true if no stream is left. */
bool http_io_close_some_streams(struct http_io *io, uint32_t error_code, uint64_t deadline_ns);

/** Frees the session, cancels the tasks and closes the socket. No stream may be left. */
void http_io_release(struct http_io *io);

/** Returns the bytes of output, of all streams, that the kernel has not accepted yet. */
size_t http_io_queued_bytes(const struct http_io *io);
