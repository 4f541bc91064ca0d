/* SPDX-License-Identifier: Apache-2.0 */

/*
 * An example of a program that embeds a node. The program consumes the queue `jobs`, stores the
 * number of messages in the key `jobs-done`, and stops after the third message. It takes the flags
 * of ringpostd:
 *
 *   embed --listen-client-urls http://127.0.0.1:2379
 *   for i in 1 2 3; do etcdctl put /q/jobs/p/job-$i hello; done
 */

#include <stdio.h>

#include <ringpost/node.h>

static struct rp_ringpost *node;

/* Runs when the count has been written. */
static void counted(void *ctx, int status, const char *message, int64_t revision)
{
	int *count = ctx;

	printf("%d so far, revision %ld%s\n", *count, (long)revision, message);
	if (*count == 3)
		rp_ringpost_stop(node);
}

static void on_message(
	void *ctx, struct rp_ringpost_consumer *c, const struct rp_ringpost_message *m)
{
	int *count = ctx;
	char text[16];

	printf("job %.*s: %.*s\n", (int)m->key.length, (const char *)m->key.data,
		(int)m->value.length, (const char *)m->value.data);
	snprintf(text, sizeof(text), "%d", ++*count);
	rp_ringpost_put(
		node, rp_ringpost_text("jobs-done"), rp_ringpost_text(text), counted, count);
	rp_ringpost_ack(c, m->message_id, NULL, NULL);
}

/* Starts the consumer as soon as the node accepts writes. */
static void on_ready(void *ctx, bool alone)
{
	static const struct rp_ringpost_consumer_ops ops = {.message = on_message};

	rp_ringpost_consume(node, rp_ringpost_text("jobs"), NULL, "", 0, &ops, ctx);
	printf("ready on port %u\n", rp_ringpost_port(node));
	fflush(stdout);
}

int main(int argc, char *argv[])
{
	int count = 0, status;
	struct rp_ringpost_config config = {.argc = argc - 1,
		.argv = (const char *const *)argv + 1,
		.signals = true,
		.events = {.ready = on_ready},
		.ctx = &count};
	char error[1024];

	node = rp_ringpost_create(&config, &status, error, sizeof(error));
	if (!node) {
		fprintf(stderr, "embed: %s\n", error);
		return status;
	}
	status = rp_ringpost_run(node);
	rp_ringpost_destroy(node);
	return status;
}
