/* SPDX-License-Identifier: Apache-2.0 */
/* Prints and acknowledges each message of a queue. */
#include <err.h>
#include <stdio.h>

#include <ringpost/client.h>

int main(int argc, char **argv)
{
	struct rp_client_event e;
	char error[512];

	if (argc != 2)
		errx(2, "usage: worker QUEUE");
	struct rp_client *client = rp_client_connect(NULL, error, sizeof(error));
	if (!client)
		errx(1, "%s", error);
	/* A small prefetch leaves a share of a backlog to other workers. */
	if (!rp_client_subscribe(client, argv[1], &(struct rp_client_subscription){.prefetch = 16}))
		err(1, "queue %s", argv[1]);

	while (rp_client_poll(client, &e, 1, -1) == 1) {
		if (e.type == RP_CLIENT_MESSAGE) {
			/* The work, which must be idempotent. */
			printf("%.*s\n", (int)e.value_bytes, (const char *)e.value);
			fflush(stdout);
			rp_client_ack(e.consumer, e.id);
		} else if (e.type == RP_CLIENT_ENDED) {
			errx(1, "%s", e.reason);
		}
	}
	rp_client_close(client);
	return 0;
}
