/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The interface between the two halves of the command `top`: top.c takes samples of the node, and
 * top_screen.c displays them.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <ringpost/v1/admin.pb-c.h>

#include "listing.h"

/** A queue in a sample, with its rates per second since the previous sample. */
struct top_queue {
	const Ringpost__V1__QueueView *v;
	/** The node's clock when the row was read. */
	uint64_t at_ns;
	double puts, written, acks, failures;
};

/** A consumer in a sample, with its rates per second since the previous sample. */
struct top_consumer {
	const Ringpost__V1__ConsumerView *v;
	uint64_t at_ns;
	double deliveries, acks;
};

/**
 * The state of the nodes at one moment. The rows point into the listings, which the sample owns.
 */
struct top_sample {
	struct cluster cluster;
	Ringpost__V1__StatusReply *status; /**< The status of the first member. */
	/** The sums over the members that have answered. */
	struct {
		uint64_t queues, messages, bytes, consumers, memory_bytes, memory_limit_bytes;
	} totals;
	struct listing queue_listing, consumer_listing;
	struct top_queue *queues;
	struct top_consumer *consumers;
	size_t queue_count, consumer_count;
	/** The node has more rows than the sample covers. */
	bool more;
	/** The time since the previous sample; 0 for the first sample, which has no rates. */
	double interval_s;
	/** The rates of all queues together. */
	struct top_queue sum;
};

/**
 * Returns the counter behind PUTS/s: all enqueued messages on the dispatcher, and local puts on any
 * other node.
 */
static inline uint64_t top_puts(const Ringpost__V1__QueueView *v)
{
	return v->here ? v->enqueued : v->puts;
}

/** The view that the user has selected with the keyboard. */
struct top_choice {
	bool consumers, reversed, help, quit;
	/** The user asked for a new sample immediately. */
	bool now;
	/** The key that selected the sort column. */
	char sort;
};

/** Sorts the rows of a sample in the selected order. */
void top_sort(struct top_sample *l, const struct top_choice *choice);

/** Prints a sample as plain text, with at most `rows` lines below the first table's heading. */
void top_write(FILE *out, const struct top_sample *l, const struct top_choice *choice, size_t rows);

/** The state of the interactive screen. */
struct top_screen {
	struct top_choice *choice;
	struct rp_loop *loop;
	struct rp_loop_fd keys;
	struct rp_loop_signals signals;
	/** A key or a signal has arrived, so the screen must be redrawn. */
	bool woken;
};

/**
 * Switches the terminal to the alternate screen and to unbuffered input. From then on, `loop`
 * handles keys and signals by updating `choice`.
 *
 * @return 0 or -errno.
 */
int top_screen_begin(struct top_screen *s, struct rp_loop *loop, struct top_choice *choice);

/** Sorts a sample and draws it to fit the terminal. */
void top_screen_draw(struct top_screen *s, struct top_sample *l);

/** Restores the terminal and the signal handling. */
void top_screen_end(struct top_screen *s);
