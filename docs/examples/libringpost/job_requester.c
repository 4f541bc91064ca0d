/* SPDX-License-Identifier: Apache-2.0 */
/* Submits a job and prints its response chunks. */
#include <err.h>
#include <stdio.h>
#include <string.h>

#include <ringpost/client.h>

int main(int argc, char **argv)
{
	struct rp_client_event e;
	char error[512];

	if (argc != 3)
		errx(2, "usage: job_requester QUEUE TEXT");
	struct rp_client *client = rp_client_connect(NULL, error, sizeof(error));
	if (!client)
		errx(1, "%s", error);
	const struct rp_client_job job = {
		.queue = argv[1], .data = argv[2], .data_bytes = strlen(argv[2]), .ttl_ms = 60000};
	int64_t number = rp_client_submit(client, &job);
	if (number < 0)
		errx(1, "cannot submit the job: %s", strerror((int)-number));

	/* The requester has its own timeout, in case the reply queue's node crashes. */
	while (rp_client_poll(client, &e, 1, 70000) == 1) {
		if (e.type == RP_CLIENT_JOB_OUTPUT) {
			printf("%.*s\n", (int)e.value_bytes, (const char *)e.value);
			fflush(stdout);
		} else if (e.type == RP_CLIENT_JOB_DONE && e.status != RP_CLIENT_OK) {
			errx(1, "%s: %s", rp_client_status_name(e.status), e.reason);
		} else if (e.type == RP_CLIENT_JOB_DONE) {
			rp_client_close(client);
			return 0;
		}
	}
	errx(1, "the job got no response");
}
