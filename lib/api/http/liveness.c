/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Detects a vanished client host with TCP keepalive probes and TCP_INFO. liveness_priv.h explains
 * why.
 */

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include <base/util/units.h>

#include "liveness_priv.h"

/* Linux 6.15 added this option. Older kernels refuse it. */
#ifndef TCP_RTO_MAX_MS
#define TCP_RTO_MAX_MS 44
#endif

/* The kernel's own limit lies beyond the timeout, so http_liveness_check() decides. */
#define PROBES_MAX 127
/* The number of probe intervals that fit into the timeout. */
#define INTERVALS 8

static int set_option(int fd, int level, int name, uint64_t value)
{
	int v = (int)value;

	return setsockopt(fd, level, name, &v, sizeof(v)) < 0 ? -errno : 0;
}

int http_liveness_enable(int fd, uint64_t idle_ns, uint64_t timeout_ns)
{
	uint64_t interval_s = RP_MAX(timeout_ns / INTERVALS / RP_NS_PER_S, 1u);
	int rc = set_option(fd, IPPROTO_TCP, TCP_KEEPIDLE, RP_MAX(idle_ns / RP_NS_PER_S, 1u));

	if (rc < 0)
		return rc;
	(void)set_option(fd, IPPROTO_TCP, TCP_KEEPINTVL, interval_s);
	(void)set_option(fd, IPPROTO_TCP, TCP_KEEPCNT, PROBES_MAX);
	/*
	 * While the peer's window is full, the kernel sends window probes in place of keepalive
	 * probes. Without this limit, the interval between window probes grows to two minutes.
	 */
	(void)set_option(fd, IPPROTO_TCP, TCP_RTO_MAX_MS, RP_MIN(2 * interval_s, 120u) * 1000);
	return set_option(fd, SOL_SOCKET, SO_KEEPALIVE, 1);
}

uint64_t http_liveness_check(int fd, uint64_t timeout_ns)
{
	static const struct linger reset = {.l_onoff = 1};
	struct tcp_info info;
	socklen_t length = sizeof(info);
	uint64_t silent_ns;

	if (getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &length) < 0)
		return timeout_ns;
	silent_ns = RP_MIN(info.tcpi_last_ack_recv, info.tcpi_last_data_recv) * RP_NS_PER_MS;
	if (silent_ns < timeout_ns)
		return timeout_ns - silent_ns;
	/* Silence proves nothing until the peer has ignored a probe or a data segment. */
	if (info.tcpi_probes < 2 && info.tcpi_retransmits == 0)
		return RP_NS_PER_S;
	(void)setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset));
	return 0;
}
