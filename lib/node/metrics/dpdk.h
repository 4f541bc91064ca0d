/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Builds the responses to the /ringpost/ commands of DPDK's telemetry socket. Telemetry has no
 * labels, so each metric is the sum of its samples. Telemetry has only integers, so a metric in
 * seconds becomes one in nanoseconds (_ns) or microseconds (_us), and a ratio becomes parts per
 * million (_ppm).
 *
 * Any thread may call these functions. The caller keeps ownership of all arguments.
 */

#include <rte_telemetry.h>
#include <rte_version.h>

#include <net/tcp/tcp.h>
#include <node/metrics/metrics.h>

/* DPDK 23.03 renamed this function. */
#if RTE_VERSION < RTE_VERSION_NUM(23, 3, 0, 0)
#define rte_tel_data_add_dict_uint rte_tel_data_add_dict_u64
#endif

/**
 * Fills a dictionary with metrics, each summed over its labels. If the metrics do not all fit, the
 * entry `next` gives the value of `skip` for the following call.
 *
 * @param prefix Only metrics whose name starts with this string are included.
 * @param label Only samples with this label, such as shard="0", are summed; NULL selects
 *   all samples.
 * @param skip The number of matching metrics to omit at the start.
 * @return 0, or a negative value if DPDK refuses an entry.
 */
int rp_telem_metrics(struct rte_tel_data *d, const struct rp_metrics *m, const char *prefix,
	const char *label, unsigned skip);
/**
 * Fills a dictionary with the message balance, as `ringpostctl show drops` prints it.
 *
 * @return 0, or a negative value if DPDK refuses an entry.
 */
int rp_telem_drops(struct rte_tel_data *d, const struct rp_metrics *m);

/**
 * A TCP connection from a shard's snapshot. `port` is an index in ports[], and `now_ns` is the
 * time of the snapshot.
 */
struct rp_telem_connection {
	uint32_t shard, port;
	uint64_t now_ns;
	struct rp_tcp_info info;
};

/**
 * Fills an array with "LOCAL PEER STATE" for each of `n` connections, up to DPDK's limit of 512.
 *
 * @return 0, or a negative value if DPDK refuses an entry.
 */
int rp_telem_connections(struct rte_tel_data *d, const struct rp_telem_connection *all, uint32_t n);
/**
 * Fills a dictionary with the details of a connection, using the names of
 * `ringpostctl show tcp -j`. Unknown values are omitted.
 *
 * @param c The connection, or NULL if no connection matched.
 * @param connections The number of matching connections.
 * @return 0, or a negative value if DPDK refuses an entry.
 */
int rp_telem_connection(
	struct rte_tel_data *d, const struct rp_telem_connection *c, uint32_t connections);
