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
static unsigned count;

/* Runs when the count has been written. */
static void counted(void *ctx, int status, const char *message, int64_t revision)
{
	printf("%u so far, revision %ld%s\n", count, (long)revision, message);
	if (count == 3)
		rp_ringpost_stop(node);
}

static void on_event(void *ctx, const struct rp_client_event *e)
{
	char text[16];

	if (e->type == RP_CLIENT_MESSAGE) {
		printf("job %.*s: %.*s\n", (int)e->key_bytes, e->key, (int)e->value_bytes,
			(const char *)e->value);
		rp_client_ack(e->consumer, e->id);
	} else if (e->type == RP_CLIENT_SETTLED) {
		count += e->count;
		snprintf(text, sizeof(text), "%u", count);
		rp_ringpost_put(
			node, rp_ringpost_text("jobs-done"), rp_ringpost_text(text), counted, NULL);
	}
}

/* Starts the consumer as soon as the node accepts writes. */
static void on_ready(void *ctx, bool alone)
{
	struct rp_client *client = rp_ringpost_connect(node, "jobs", on_event, NULL);

	if (!client || !rp_client_subscribe(client, "jobs", NULL)) {
		perror("embed");
		rp_ringpost_stop(node);
		return;
	}
	rp_client_flush(client);
	printf("ready on port %u\n", rp_ringpost_port(node));
	fflush(stdout);
}

int main(int argc, char *argv[])
{
	struct rp_ringpost_config config = {.argc = argc - 1,
		.argv = (const char *const *)argv + 1,
		.signals = true,
		.events = {.ready = on_ready}};
	char error[1024];
	int status;

	node = rp_ringpost_create(&config, &status, error, sizeof(error));
	if (!node) {
		fprintf(stderr, "embed: %s\n", error);
		return status;
	}
	status = rp_ringpost_run(node);
	rp_ringpost_destroy(node);
	return status;
}
