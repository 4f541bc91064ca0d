/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Encodes and decodes the frames of the stream layer. See "Frames" in
 * docs/reference/wire-protocol.md for the byte layout.
 *
 * A frame that carries a struct rp_qmsg consists of the frame header, the optional fields, and the
 * payload. The bitmap header.fields says which fields are present, and the fields follow in the
 * order of their bits. The frames that manage a stream (OPEN, OPENED, CREDIT, REFUSED and TOOK)
 * have a body of their own after the header.
 *
 * The functions have no state, allocate nothing, and run on any thread.
 */

#include <stdbool.h>
#include <stdint.h>

#include <model/qmsg.h>
#include <cluster/link/frame.h>

/* The optional fields, as X(bit, name, size in bytes). An absent field is zero. */
#define DL_FIELDS(X)                                                            \
	X(0, IDX, 8)                                                            \
	X(1, ALLOC, 8)                                                          \
	X(2, UUID, 16)                                                          \
	X(3, PRODUCER, 24)                                                      \
	X(4, TOKEN, 8)                                                          \
	X(5, REVISION, 8)                                                       \
	X(6, ATTEMPT, 4)                                                        \
	X(7, COUNT, 4)                                                          \
	X(8, STATUS, 1)                                                         \
	X(9, TAIL, 1)	/* The length of the message key. */                    \
	X(10, TOTAL, 4) /* The length of the payload, over all its frames. */   \
	X(11, SEQ, 5)	/* A control message's sending shard and sequence. */   \
	X(12, NAME, 1)	/* The length of the queue's name, which follows. */    \
	X(13, HOLDER, 16)                                                       \
	X(14, AGE, 12)	   /* The age in us, and the deliveries to a client. */ \
	X(15, PROCESS, 21) /* The job header; see struct rp_qmsg_process. */

enum dl_field {
#define X(bit, name, bytes) DL_FIELD_##name = 1 << bit,
	DL_FIELDS(X)
#undef X
		DL_FIELD_ALL = (1 << 16) - 1,
};

/* The slot in the handle of a hop ack (TOOK) for control messages. No stream has this slot. */
#define DL_SLOT_CONTROL 0xffffffu
/*
 * This bit is set in the slots of the streams on which this node receives. The bit distinguishes
 * those slots from the slots of the streams on which this node sends.
 */
#define DL_SLOT_RX 0x800000u

/* The fields of a frame that belong to the stream layer, and not to struct rp_qmsg. */
struct dl_extra {
	/** True if the frame has `total`; true if the frame has `seq_shard` and `seq`. */
	bool has_total, has_seq;
	/** The size of the payload over all frames of the message, in bytes. */
	uint32_t total;
	/**
	 * The shard that sent a control message, and the message's sequence number on that shard.
	 */
	uint8_t seq_shard;
	uint32_t seq;
};

/** The body of OPEN, which opens a stream for the queue `name`. `handle` is the opener's handle. */
struct dl_open {
	uint8_t kind; /* RP_FRAME_FORWARD or RP_FRAME_DELIVER. */
	uint32_t handle;
	const uint8_t *name;
	uint8_t name_length;
};

/**
 * The body of OPENED: the acceptor's handle, the initial credit in messages and in bytes, and an
 * enum rp_qstatus, which is RP_Q_OK if the stream is open.
 */
struct dl_opened {
	uint32_t handle, messages;
	uint64_t bytes;
	uint8_t status;
};

/** The body of CREDIT. Both limits are cumulative since the stream was opened. */
struct dl_credit {
	uint32_t messages;
	uint64_t bytes;
};

/** The body of REFUSED: the refused message's sequence number, and an enum rp_qstatus. */
struct dl_refused {
	uint32_t seq;
	uint8_t status;
};

/**
 * The body of a hop ack for control messages. The ack confirms the messages up to `seq` whose queue
 * hashes to shard `shard` of `shards` and to link `link` of `links`.
 */
struct dl_control_took {
	uint32_t seq;
	uint8_t shards, shard, links, link;
};

/** The sizes of the fixed-length bodies. */
#define DL_OPENED_BYTES 20
#define DL_CREDIT_BYTES 16
#define DL_REFUSED_BYTES 8
#define DL_TOOK_BYTES 4
#define DL_CONTROL_TOOK_BYTES 8
/** The size of a buffer that holds a frame header and any combination of fields. */
#define DL_HEAD_BYTES_MAX (RP_FRAME_HEADER_BYTES + RP_FRAME_FIELDS_BYTES_MAX)

/*
 * Returns the frame type (RP_FRAME_*) that carries a message type. `type` must be below
 * RP_QMSG_TYPE_COUNT.
 */
uint8_t dl_frame_type(enum rp_qmsg_type type);

/*
 * Returns the message type of a frame type, or RP_QMSG_TYPE_COUNT if such a frame carries no struct
 * rp_qmsg.
 */
enum rp_qmsg_type dl_qmsg_type(uint8_t frame_type);

/**
 * Encodes the frame header and the fields of a message. The payload is not written.
 *
 * @param header The caller sets `handle`, the stream layer's flags, and `length` to the number of
 *   payload bytes in this frame. The function adds the size of the fields to `length`, adds the
 *   message's flags, and fills in the other members.
 * @param with_name Includes the queue's name.
 * @param out A buffer of DL_HEAD_BYTES_MAX bytes.
 * @return The number of bytes written.
 */
uint32_t dl_encode(struct rp_frame_header *header, const struct rp_qmsg *m,
	const struct dl_extra *extra, bool with_name, uint8_t *out);

/**
 * Decodes the fields that follow a frame header.
 *
 * @param r A reader at the end of the header. On success, the reader is at the start of the
 *   payload.
 * @param m Receives the message, without `hash` and `payload`. `m->name` points into the reader's
 *   bytes, or is NULL if the frame has no name.
 * @param extra Receives the stream layer's fields.
 * @return False if the fields are truncated or invalid, or if the frame type carries no message.
 */
bool dl_decode(const struct rp_frame_header *header, struct rp_reader *r, struct rp_qmsg *m,
	struct dl_extra *extra);

/*
 * Encodes the body of OPEN into `out`, which has RP_FRAME_FIELDS_BYTES_MAX bytes. Returns the
 * number of bytes written.
 */
uint32_t dl_open_write(const struct dl_open *o, uint8_t *out);

/**
 * Decodes the body of OPEN. `o->name` points into the reader's bytes.
 *
 * @return False if the length is wrong, the name is empty, the kind is unknown, or the reserved
 *   bytes are not zero.
 */
bool dl_open_read(struct dl_open *o, struct rp_reader *r);

/** Encodes the body of OPENED into `out`. Returns the length, DL_OPENED_BYTES. */
uint32_t dl_opened_write(const struct dl_opened *o, uint8_t *out);

/** Decodes the body of OPENED. Returns false if the length is wrong or the status is unknown. */
bool dl_opened_read(struct dl_opened *o, struct rp_reader *r);

/** Encodes the body of CREDIT into `out`. Returns the length, DL_CREDIT_BYTES. */
uint32_t dl_credit_write(const struct dl_credit *c, uint8_t *out);

/** Decodes the body of CREDIT. Returns false unless `r` has exactly DL_CREDIT_BYTES bytes left. */
bool dl_credit_read(struct dl_credit *c, struct rp_reader *r);

/** Encodes the body of REFUSED into `out`. Returns the length, DL_REFUSED_BYTES. */
uint32_t dl_refused_write(const struct dl_refused *f, uint8_t *out);

/**
 * Decodes the body of REFUSED. Returns false if the length is wrong, or if the status is unknown or
 * RP_Q_OK.
 */
bool dl_refused_read(struct dl_refused *f, struct rp_reader *r);

/** Encodes a stream's hop ack for the messages up to `seq`. Returns the length, DL_TOOK_BYTES. */
uint32_t dl_took_write(uint32_t seq, uint8_t *out);

/**
 * Decodes a stream's hop ack into `*seq`. Returns false unless `r` has exactly DL_TOOK_BYTES bytes
 * left.
 */
bool dl_took_read(uint32_t *seq, struct rp_reader *r);

/** Encodes a hop ack for control messages into `out`. Returns the length, DL_CONTROL_TOOK_BYTES. */
uint32_t dl_control_took_write(const struct dl_control_took *t, uint8_t *out);

/**
 * Decodes a hop ack for control messages. Returns false if the length is wrong, or if a shard or
 * link number or count is out of range.
 */
bool dl_control_took_read(struct dl_control_took *t, struct rp_reader *r);
