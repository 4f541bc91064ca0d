/* SPDX-License-Identifier: Apache-2.0 */

/* The equivalents of testpmd's flags and modes, as of DPDK 22.11. See testpmd.h. */

#include <stdio.h>
#include <string.h>

#include "testpmd.h"

#define NONE "ringperf has no equivalent"

struct equivalent {
	const char *names; /**< Each name is between spaces. */
	const char *advice;
};

static const struct equivalent flags[] = {
	{" coremask ", "give -l or -c before --, and --nb-cores"},
	{" nb-ports portlist ", "use --portmask"},
	{" port-topology ",
		"ports are always paired, and a last odd port loops; choose them with --portmask"},
	{" max-pkt-len enable-scatter ", "use --mtu"},
	{" eth-peers-configfile ", "use --eth-peer for each port"},
	{" txonly-multi-flow flowgen-flows ", "use --flows, whose default is 256"},
	{" rss-ip rss-udp disable-rss rx-mq-mode ",
		"RSS hashes the addresses and the ports whenever --rxq and --txq are above 1"},
	{" enable-lro max-lro-pkt-size ", "use --lro in the TCP modes"},
	{" enable-rx-cksum rx-offloads tx-offloads ",
		"use --checksum, --tso and --lro in the TCP modes"},
	{" enable-hw-vlan enable-hw-vlan-filter ", "use --vlan"},
	{" latencystats ", "the mode udp measures the latency"},
	{" bitrate-stats ", "use --stats-period; every report also has Gbit/s"},
	{" record-burst-stats record-core-cycles ",
		"every report has the frames per burst and the generator's busy time"},
	{" display-xstats ", "type `show port xstats all` in the shell"},
	{" disable-link-check ", "--connect-s limits the wait for a link"},
	{" total-num-mbufs mbuf-size mbcache ",
		NONE ", because it sizes its pools for the queues and the MTU"},
	{" rxfreet rxht rxpt rxwt txfreet txht txpt txrst txwt enable-drop-en ",
		"only the settings of a driver file can change; see --driver-config"},
	{" disable-crc-strip disable-device-start enable-hw-qinq-strip enable-hw-vlan-extend "
	 "enable-hw-vlan-strip enable-rx-timestamp eth-link-speed flow-isolate-all flowgen-clones "
	 "geneve-parsed-port hairpin-mode hairpinq hot-plug mask-event mlockall mp-alloc "
	 "multi-rx-mempool no-flush-rx no-iova-contig no-lsc-interrupt no-mlockall no-numa "
	 "no-rmv-interrupt noisy-lkup-memory noisy-lkup-num-reads noisy-lkup-num-reads-writes "
	 "noisy-lkup-num-writes noisy-tx-sw-buffer-flushtime noisy-tx-sw-buffer-size num-procs numa "
	 "port-numa-config print-event proc-id ring-numa-config rss-level-inner rss-level-outer rxhdrs "
	 "rxoffs rxpkts rxq-share socket-num vxlan-gpe-port ",
		NONE},
	{0},
};

static const struct equivalent forward_modes[] = {
	{" mac 5tswap icmpecho ", "use the mode macswap to reflect frames"},
	{" flowgen ", "use the mode txonly with --flows, or \"set flows NUMBER\" in the shell"},
	{" csum ", "run the mode tcp-stream with --checksum, --tso or --lro"},
	{" noisy ieee1588 shared-rxq shared_rxq ", NONE},
	{0},
};

static const char *advice_for(const struct equivalent *table, const char *name)
{
	char word[64];

	snprintf(word, sizeof(word), " %.60s ", name);
	while (table->names && !strstr(table->names, word))
		table++;
	return table->advice;
}

const char *perf_testpmd_flag(const char *name)
{
	return advice_for(flags, name);
}

const char *perf_testpmd_mode(const char *name)
{
	return advice_for(forward_modes, name);
}
