/* SPDX-License-Identifier: Apache-2.0 */
/* Prints and acknowledges each message of a queue. */
#include <err.h>
#include <stdio.h>
#include <stdlib.h>

#include "client.h"

int main(int argc, char **argv)
{
	if (argc != 3)
		errx(2, "usage: worker ENDPOINTS QUEUE");
	client_init(argv[1]);
	client_subscribe(argv[2], ";prefetch=1"); /* take one message at a time */

	for (;;) {
		char *key, *value;
		client_receive(&key, &value);
		puts(value); /* the work, which must be idempotent */
		fflush(stdout);

		/*
		 * Acknowledge only after the work is done. FAILED_PRECONDITION means that another
		 * consumer has the message now.
		 */
		int status = client_delete(key);
		if (status != STATUS_OK && status != STATUS_FAILED_PRECONDITION)
			errx(1, "the ack failed with gRPC status %d", status);
		free(key);
		free(value);
	}
}
