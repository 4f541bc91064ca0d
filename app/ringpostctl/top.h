/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <ringpost/v1/admin.pb-c.h>

#include "client.h"

struct top_queue {
	const Ringpost__V1__QueueView *v;
	uint64_t at_ns;
	double puts, written, acks;
};

struct top_consumer {
	const Ringpost__V1__ConsumerView *v;
	uint64_t at_ns;
	double deliveries, acks;
};

struct top_sample {
	Ringpost__V1__StatusReply *status;
	ProtobufCMessage **pages;
	size_t page_count;
	struct top_queue *queues;
	struct top_consumer *consumers;
	size_t queue_count, consumer_count;
	bool more;
	double interval_s;
	struct top_queue sum;
};

static inline uint64_t top_puts(const Ringpost__V1__QueueView *v)
{
	return v->here ? v->enqueued : v->puts;
}

struct top_choice {
	bool consumers, reversed, help, quit;
	bool now;
	char sort;
};

void top_sort(struct top_sample *l, const struct top_choice *choice);
void top_write(FILE *out, const struct top_sample *l, const struct top_choice *choice, size_t rows);

struct top_screen {
	struct top_choice *choice;
	struct rp_loop *loop;
	struct rp_loop_fd keys;
	struct rp_loop_signals signals;
	bool woken;
};

int top_screen_begin(struct top_screen *s, struct rp_loop *loop, struct top_choice *choice);
void top_screen_draw(struct top_screen *s, struct top_sample *l);
void top_screen_end(struct top_screen *s);
