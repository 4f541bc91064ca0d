/* SPDX-License-Identifier: Apache-2.0 */
/* Submits a job and prints its response chunks. */
#include <err.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "client.h"

#define TTL_S 60

static void submit(const char *queue, const char *reply_queue, const char *text)
{
	char key[KEY_BYTES];
	snprintf(key, sizeof(key), "/q/%s/producer/%s", queue, client_uuid());
	json_t *job = json_pack("{s:i, s:i, s:s, s:s}", "v", 1, "ttl_ms", TTL_S * 1000, "reply_to",
		reply_queue, "data", text);
	if (!job)
		errx(1, "the text is not valid UTF-8");
	char *envelope = json_dumps(job, JSON_COMPACT);
	/* ALREADY_EXISTS means that an earlier attempt has succeeded. */
	int status = client_put(key, envelope);
	if (status != STATUS_OK && status != STATUS_ALREADY_EXISTS)
		errx(1, "the put failed with gRPC status %d", status);
	free(envelope);
	json_decref(job);
}

int main(int argc, char **argv)
{
	if (argc != 4)
		errx(2, "usage: job_requester ENDPOINTS QUEUE TEXT");
	alarm(TTL_S + 10); /* ends the program if no node is left to report the deadline */
	client_init(argv[1]);
	char reply_queue[64];
	snprintf(reply_queue, sizeof(reply_queue), "replies-%s", client_uuid());
	client_subscribe(reply_queue, NULL);
	submit(argv[2], reply_queue, argv[3]);

	for (int expected = 0, final = 0; !final;) {
		char *key, *value;
		client_receive(&key, &value); /* chunks need no ack */
		json_t *chunk = json_loads(value, 0, NULL);
		const char *data = "";
		int seq;
		/* An error event has no sequence number. */
		if (json_unpack(
			    chunk, "{s:i, s?s, s?b}", "seq", &seq, "data", &data, "final", &final))
			errx(1, "the job failed: %s", value);
		if (seq > expected)
			errx(1, "chunk %d was lost", expected);
		if (seq == expected &&
			!final) { /* a lower number is a chunk that a failover has repeated */
			puts(data);
			fflush(stdout);
			expected++;
		}
		json_decref(chunk);
		free(key);
		free(value);
	}
	return 0;
}
