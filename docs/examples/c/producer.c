/* SPDX-License-Identifier: Apache-2.0 */
/* Enqueues each line of standard input as a message. */
#include <err.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client.h"

int main(int argc, char **argv)
{
	if (argc != 3)
		errx(2, "usage: producer ENDPOINTS QUEUE");
	client_init(argv[1]);

	char key[KEY_BYTES], *line = NULL;
	size_t size = 0;
	while (getline(&line, &size, stdin) > 0) {
		line[strcspn(line, "\n")] = '\0';
		/*
		 * A retry can enqueue the message twice. With a unique message key, the dedup_s
		 * policy prevents that.
		 */
		snprintf(key, sizeof(key), "/q/%s/producer/%s", argv[2], client_uuid());
		int status = client_put(key, line);
		if (status != STATUS_OK)
			errx(1, "the put failed with gRPC status %d", status);
	}
	free(line);
	return 0;
}
