/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Lists the copies in the files of a shard that does not run. The survey runs the recovery of a
 * start, whose writes the owner discards, and so finds what the node would find. The survey then
 * verifies every message. rp_durable_files_survey() does all this for a real disk.
 */

#include <durable/durable.h>

/** A copy that a survey has found. */
struct rp_durable_surveyed {
	struct rp_span name; /**< Valid during the callback. Empty if damage has hidden the name. */
	uint64_t uid, incarnation;
	uint64_t messages, bytes; /**< The intact messages. */
	uint64_t damaged_messages;
	/** The position. Of two copies of a queue, that with the higher pair is more recent. */
	uint32_t epoch;
	uint64_t sequence;
	bool has_lost_ids; /**< The copy may lack messages that `damaged_messages` omits. */
	uint8_t origin;	   /**< Private. */
};

typedef void rp_durable_survey_fn(void *ctx, const struct rp_durable_surveyed *copy);

/** The arguments of rp_durable_survey(). */
struct rp_durable_survey {
	uint64_t owner; /**< The value of rp_durable_config.owner, or 0 if that value is lost. */
	/** Works as rp_durable_ops.perform, but must skip all operations except the reads. */
	int (*read)(void *read_ctx, struct rp_durable_io *batch, uint32_t count);
	void *read_ctx;
	rp_durable_survey_fn *found; /**< Receives each copy. */
	void *ctx;
};

/**
 * Surveys the files of one shard. Any thread may call this function.
 *
 * @param entries As for rp_durable_recover().
 * @return As rp_durable_recover().
 */
int rp_durable_survey(const struct rp_durable_survey *survey,
	const struct rp_durable_entry *entries, size_t count);

/**
 * Returns the condition of a surveyed copy.
 *
 * @param node The node that has the copy.
 * @param record The record with the copy's uid, or NULL if the node knows none.
 */
enum rp_durable_condition rp_durable_survey_condition(const struct rp_durable_surveyed *copy,
	uint64_t node, const struct rp_durable_record *record);
