/* SPDX-License-Identifier: Apache-2.0 */
/* Runs jobs, and streams back each word of a job in upper case. */
#include <ctype.h>
#include <err.h>
#include <jansson.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "client.h"

/*
 * Puts a response chunk and frees it. Returns false if the job has ended, for example by
 * cancellation.
 */
static bool send_chunk(const char *key, json_t *chunk)
{
	char *value = json_dumps(chunk, JSON_COMPACT);
	int status = client_put(key, value);
	if (status != STATUS_OK && status != STATUS_FAILED_PRECONDITION)
		errx(1, "the put failed with gRPC status %d", status);
	free(value);
	json_decref(chunk);
	return status == STATUS_OK;
}

static void run(const char *reply_key, char *text)
{
	int seq = 0;
	for (char *word; (word = strtok_r(text, " \t\n", &text)); seq++) {
		usleep(100000); /* the work */
		for (char *c = word; *c; c++)
			*c = toupper((unsigned char)*c);
		if (!send_chunk(reply_key,
			    json_pack("{s:i, s:i, s:s}", "v", 1, "seq", seq, "data", word)))
			return;
	}
	/* The final chunk also acknowledges the job. */
	send_chunk(reply_key, json_pack("{s:i, s:i, s:b}", "v", 1, "seq", seq, "final", true));
}

int main(int argc, char **argv)
{
	if (argc != 3)
		errx(2, "usage: job_worker ENDPOINTS QUEUE");
	client_init(argv[1]);
	client_subscribe(argv[2], NULL);

	for (;;) {
		char *key, *value, reply_key[KEY_BYTES];
		client_receive(&key, &value);
		json_t *job = json_loads(value, 0, NULL);
		const char *reply_queue, *data;
		if (json_unpack(job, "{s:s, s:s}", "reply_to", &reply_queue, "data", &data))
			errx(1, "the message is not a job: %s", value);

		/*
		 * Chunks go to the reply queue under the job's message key, the last part of the
		 * delivered key.
		 */
		snprintf(reply_key, sizeof(reply_key), "/q/%s/producer%s", reply_queue,
			strrchr(key, '/'));
		char *text = strdup(data);
		run(reply_key, text);
		free(text);
		json_decref(job);
		free(key);
		free(value);
	}
}
