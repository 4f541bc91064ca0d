/* SPDX-License-Identifier: Apache-2.0 */
/* Runs jobs, and streams back each word of a job in upper case. */
#include <ctype.h>
#include <err.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/client.h>

/* The job in progress. With one exact slot, no other job arrives before this one has ended. */
static char *text, *rest;
static uint64_t id;

static void set_job(char *new_text)
{
	free(text);
	text = rest = new_text;
}

/* Sends chunks until the job is done or the client has to wait. */
static void work(struct rp_client_consumer *worker)
{
	while (text) {
		rest += strspn(rest, " ");
		size_t length = strcspn(rest, " ");

		for (size_t i = 0; i < length; i++)
			rest[i] = (char)toupper((unsigned char)rest[i]);
		/* The empty last chunk also acknowledges the job. */
		int64_t rc = rp_client_respond(worker, id, rest, length, length == 0);
		if (rc == -EAGAIN)
			return; /* The requester is behind, and RP_CLIENT_WRITABLE follows. */
		rest += length;
		if (rc < 0 || length == 0)
			set_job(NULL);
	}
}

int main(int argc, char **argv)
{
	struct rp_client_event e;
	char error[512];

	if (argc != 2)
		errx(2, "usage: job_worker QUEUE");
	struct rp_client *client = rp_client_connect(NULL, error, sizeof(error));
	if (!client)
		errx(1, "%s", error);
	struct rp_client_subscription settings = {.prefetch = 1, .exact_slots = true};
	struct rp_client_consumer *worker = rp_client_subscribe(client, argv[1], &settings);
	if (!worker)
		err(1, "queue %s", argv[1]);

	while (rp_client_poll(client, &e, 1, -1) == 1) {
		if (e.type == RP_CLIENT_MESSAGE && e.left_us == 0) {
			rp_client_reject(worker, e.id, "the message is not a job");
		} else if (e.type == RP_CLIENT_MESSAGE) {
			set_job(strndup(e.value, e.value_bytes));
			id = e.id;
		} else if ((e.type == RP_CLIENT_REVOKED && e.id == id) ||
			   e.type == RP_CLIENT_DISCONNECTED) {
			set_job(NULL);
			rp_client_release(worker, id); /* The slot is free again. */
		} else if (e.type == RP_CLIENT_ENDED) {
			errx(1, "%s", e.reason);
		}
		work(worker);
	}
	rp_client_close(client);
	return 0;
}
