/* SPDX-License-Identifier: Apache-2.0 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

#include "wire.h"

/* Tests the half-close of test/tcp/socket.c. */

static const struct sim_config plain = {.seed = 5, .rtt_ns = 1000};

static void half_closed_for_hours(void **state)
{
	struct wire *w = wire_new(&plain);

	wire_accept(w, false);
	rp_tcp_shutdown(w->app.conn, w->sim->now_ns);
	sim_poll(w->sim, 0);
	wire_expect(w, ACK | FIN, 1, 1, 0);
	wire_put(w, ACK, 1, 2, NULL, 0);
	wire_wait(w, 7200 * RP_NS_PER_S);
	assert_false(w->app.closed);
	/* A second shutdown has no effect. close() starts the FIN-WAIT-2 timeout. */
	rp_tcp_shutdown(w->app.conn, w->sim->now_ns);
	w->app.conn->transport->ops->close(w->app.conn, w->sim->now_ns);
	sim_poll(w->sim, 0);
	wire_none(w);
	wire_wait(w, 59 * RP_NS_PER_S);
	assert_false(w->app.closed);
	wire_wait(w, 2 * RP_NS_PER_S);
	assert_true(w->app.closed);
	wire_free(w);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(half_closed_for_hours),
	};

	return sim_eal() ? 1 : cmocka_run_group_tests(tests, NULL, NULL);
}
