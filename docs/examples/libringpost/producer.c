/* SPDX-License-Identifier: Apache-2.0 */
/* Enqueues each line of standard input as a message. */
#include <err.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/client.h>

/* Handles the events that are there after `timeout_ms`. A failed publish ends the program. */
static void check_events(struct rp_client *client, int timeout_ms)
{
	struct rp_client_event events[64];
	int count = rp_client_poll(client, events, 64, timeout_ms);

	for (int i = 0; i < count; i++) {
		if (events[i].type == RP_CLIENT_CONFIRMED && events[i].status != RP_CLIENT_OK)
			errx(1, "line %llu: %s", (unsigned long long)events[i].id,
				events[i].reason);
	}
}

int main(int argc, char **argv)
{
	char error[512], *line = NULL;
	size_t size = 0;

	if (argc != 2)
		errx(2, "usage: producer QUEUE");
	struct rp_client *client = rp_client_connect(NULL, error, sizeof(error));
	if (!client)
		errx(1, "%s", error);
	struct rp_client_queue *queue = rp_client_queue_open(client, argv[1]);
	if (!queue)
		err(1, "queue %s", argv[1]);

	while (getline(&line, &size, stdin) > 0) {
		int64_t number;

		while ((number = rp_client_publish(queue, "line", 4, line, strcspn(line, "\n"))) ==
			-EAGAIN)
			check_events(client, -1); /* backpressure */
		if (number < 0)
			errx(1, "cannot publish: %s", strerror((int)-number));
		/* This call sends the line now. A faster producer polls once for many messages. */
		check_events(client, 0);
	}
	while (rp_client_pending(client) > 0)
		check_events(client, -1);
	rp_client_close(client);
	free(line);
	return 0;
}
