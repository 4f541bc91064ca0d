/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The data of one HTTP/2 stream in both directions: the output queue, reassembly of input, and flow
 * control. The server and the gRPC client each embed a struct h2_stream in their per-stream state.
 *
 * By default a stream carries length-prefixed messages, the framing that gRPC uses: a compression
 * flag of one byte, a big-endian length of four bytes, and the payload. A raw stream carries the
 * unframed body of a plain HTTP request or response.
 *
 * Events are reported through the connection's struct http_io_ops. All functions run on the thread
 * of the event loop.
 */

#include <base/util/bytebuf.h>
#include <api/http/io.h>
#include <api/http/space.h>

#define H2_PREFIX_BYTES 5u

/** One queued outgoing message, or one chunk of a raw stream. */
struct h2_message {
	/** In the stream's `out`, then the connection's `unmarked` or `written`. */
	struct rp_list node;
	struct h2_stream *stream;
	uint64_t cookie; /**< Nonzero if the sender wants the `written` callback. */
	uint64_t mark;	 /**< The message is written when the socket's `plain_sent` reaches this. */
	size_t length;	 /**< The size of the payload. */
	size_t offset;	 /**< The bytes already framed, including the prefix. */
	uint8_t prefix[H2_PREFIX_BYTES];
	uint8_t *data; /**< The payload, stored behind this struct unless `owned` is set. */
	bool owned;    /**< `data` is a separate allocation that is freed with the message. */
};

struct h2_stream {
	struct rp_list node;	       /**< In the connection's `streams`. */
	struct rp_list space_node;     /**< In the connection's `space_waiters`. */
	struct rp_list postponed_node; /**< In the connection's `postponed`. */
	struct http_io *io;
	int32_t id; /**< The HTTP/2 stream identifier. */

	/* Output. */
	struct rp_list out; /**< Messages that nghttp2 has not completely framed. */
	size_t out_bytes;   /**< The unframed bytes in `out`. */
	size_t unwritten;   /**< Framed messages that still wait for their `written` callback. */
	bool out_eof;	    /**< No message follows those in `out`. */
	bool deferred;	    /**< nghttp2 found `out` empty and must be told about new output. */
	bool compressed;    /**< The compression flag for the next h2_stream_push(). */
	bool raw;	    /**< The stream has no message prefixes, in either direction. */
	struct http_space_wait space_wait;

	/* Input. */
	size_t message_bytes_max; /**< The largest acceptable message. The owner sets this. */
	uint8_t prefix[H2_PREFIX_BYTES]; /**< The prefix of the message being received. */
	unsigned prefix_have;
	size_t body_length; /**< The size that the prefix announces. */
	/** Reassembles a message that spans several DATA frames or reads. */
	struct rp_bytebuf body;
	uint64_t reported_ns; /**< When that message began, or its progress was last reported. */
	/** Unparsed input, kept while the stream is paused or postponed. */
	struct rp_bytebuf buffered;
	uint64_t in_total; /**< All DATA bytes received, for the check of Content-Length. */
	size_t owed;	   /**< Received bytes not yet returned to the connection's window. */
	bool paused;	   /**< The owner has paused the delivery of messages. */
	bool in_eof;	   /**< END_STREAM has arrived. */
	bool in_done;	   /**< The end of input has been reported to the owner. */
	bool in_discard;   /**< Further input is dropped. */
	struct rp_loop_task resume_task; /**< Processes or frees `buffered`. */
};

/** Frees a message that is on no list, and subtracts it from the connection's memory. */
void h2_message_free(struct h2_message *m);

/** Initializes a zeroed stream with the identifier `id`, and adds the stream to the connection. */
void h2_stream_init(struct h2_stream *s, struct http_io *io, int32_t id);

/** Frees the stream's buffers and removes the stream from its connection. The caller frees `s`. */
void h2_stream_release(struct h2_stream *s);

/**
 * Queues a message, or a chunk of a raw stream, and schedules a flush. The caller checks limits.
 * @param take If true, `data` comes from malloc(3) and is freed by the stream, also on failure.
 *             Otherwise `data` is copied.
 * @param cookie A nonzero value requests the `written` callback.
 * @return 0 or -ENOMEM.
 */
int h2_stream_push(
	struct h2_stream *s, const void *data, size_t length, bool take, uint64_t cookie);

/** Ends the output after the queued messages, with trailers or END_STREAM. */
void h2_stream_end_output(struct h2_stream *s);

/** Drops the queued messages. A message that is already partly framed is kept. */
void h2_stream_drop_output(struct h2_stream *s);

/**
 * Fills a DATA frame from the queue. This is an nghttp2_data_source_read_callback whose
 * `source->ptr` is the stream.
 * @return The number of bytes written to `buf`, or NGHTTP2_ERR_DEFERRED if nothing is queued.
 */
ssize_t h2_stream_read(nghttp2_session *session, int32_t id, uint8_t *buf, size_t length,
	uint32_t *flags, nghttp2_data_source *source, void *user);

/**
 * Checks whether a message of `length` bytes can be sent now. A message larger than half of the
 * peer's window fits as soon as half of that window is free.
 * @return True if the message fits. After false, the `space` callback follows once, whatever later
 *         calls return.
 */
bool h2_stream_fits(struct h2_stream *s, size_t length);

/** Requests the `space` callback at the next flush that leaves the stream enough space. */
void h2_stream_wait_for_flush(struct h2_stream *s);

/** Ends the stream's wait and returns true, if the stream has the space that it waits for. */
bool h2_stream_end_wait(struct h2_stream *s);

/** Returns true if the own window of a waiting stream has the space that the stream waits for. */
bool h2_stream_waits_for_connection(const struct h2_stream *s);

/** Runs the stream's `resume_task` in the connection's next time slice. */
void h2_stream_postpone(struct h2_stream *s);

/** Stops delivering messages. Input is buffered, and the stream's window is not renewed. */
void h2_stream_pause(struct h2_stream *s);

/** Resumes delivery. The buffered messages are delivered by a task, never inside this call. */
void h2_stream_resume(struct h2_stream *s);

/**
 * Drops the buffered input and all input that arrives later. A callback of the stream may call this
 * function, because a task frees the buffers afterwards.
 */
void h2_stream_discard_input(struct h2_stream *s);

/** Processes `length` bytes of a DATA frame, and delivers the messages that become complete. */
void h2_stream_input(struct h2_stream *s, const uint8_t *data, size_t length);

/** Processes END_STREAM. The `half_closed` callback follows the last buffered message. */
void h2_stream_input_end(struct h2_stream *s);
