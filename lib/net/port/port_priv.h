/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Shared by the sources of lib/net/port and its unit test. */

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <rte_ethdev.h>

#include <net/port/port.h>

struct rte_ring;

/** Fills `error` and returns `code`, so that a check is one line. `error` may be NULL. */
__attribute__((format(printf, 4, 5))) int port_fail(
	char *error, size_t error_size, int code, const char *format, ...);

/** Sequence number of DPDK's log now; port_log_since() reads what came after it. */
uint64_t port_log_mark(void);
/** The first lines that DPDK logged since `mark`, joined by "; ". Empty when there is none. */
void port_log_since(uint64_t mark, char *text, size_t text_size);
/** Sends DPDK's log through RP_LOG and into the ring behind port_log_since(). 0 or -errno. */
int port_log_open(void);
/** While quiet, DPDK's lines are of level debug: a peer that is away is no news at each redial. */
void port_log_quiet(bool quiet);
void port_log_close(void);

/** Binds the wrapped rte_intr_* functions to EAL's own. 0 or -ENOSYS. */
int park_intr_bind(void);
/**
 * Ends EAL's interrupt thread, when no port is left. EAL itself lets it run on while it unmaps the
 * memory that the thread looks at, and the process dies of it now and then.
 */
void park_intr_end(void);

/**
 * Takes the gate, a recursive mutex between the calls into a driver that asks for parking and that
 * driver's interrupt callbacks. An interrupt callback that is registered under the gate later runs
 * under the gate, with the lcores parked. Returns false without the gate if `*cancelled` becomes
 * true during the wait. `cancelled` may be NULL.
 */
bool park_gate_take(const bool *cancelled);
void park_gate_leave(void);
bool park_gate_is_mine(void);
/** Sets *cancelled under the gate's lock and wakes who waits in park_gate_take(). */
void park_cancel(bool *cancelled);
/** Counters of the interrupt wrappers. */
void park_count_callback(void);
void park_count_cancelled(void);
void park_count_stale(void);
void park_count_wrapped(int by);

/* --- The device string --- */

#define PORT_ARGS_MAX 24
#define PORT_KEY_SIZE 32
#define PORT_VALUE_SIZE 128
#define PORT_ARGS_TEXT_SIZE 1024

enum port_bus {
	PORT_BUS_VDEV,
	PORT_BUS_PCI,
	PORT_BUS_MAC, /* a device that EAL has already, named by its address */
};

struct port_arg {
	char key[PORT_KEY_SIZE];
	char value[PORT_VALUE_SIZE];
};

struct port_device {
	enum port_bus bus;
	char name[64]; /* "net_memif0", "0000:03:00.0", "02:..." */
	uint8_t mac[6];
	unsigned arg_count;
	struct port_arg args[PORT_ARGS_MAX];
};

/** 0 or -EINVAL with `error` filled. */
int port_device_parse(const char *text, struct port_device *device, char *error, size_t error_size);
/** True, and `mac` filled, when the text is "xx:xx:xx:xx:xx:xx". */
bool port_mac_parse(const char *text, uint8_t mac[6]);
/** Value of `key`, or NULL. */
const char *port_device_arg(const struct port_device *device, const char *key);
/** Sets `key`, over a value that is there when `over`. 0 or -ENOSPC. */
int port_device_set(struct port_device *device, const char *key, const char *value, bool over);
/** True when `condition` ("role=server") holds for the arguments; an empty one holds never. */
bool port_device_is(const struct port_device *device, const char *condition);
/** "key=value,..." for EAL. 0 or -ENOSPC. */
int port_device_format_args(const struct port_device *device, char *text, size_t text_size);

/* --- The driver file --- */

enum port_redial {
	PORT_REDIAL_NONE,    /* the driver comes back by itself, or has no peer */
	PORT_REDIAL_RESTART, /* rte_eth_dev_stop() and _start() */
	PORT_REDIAL_REPLUG,  /* the device is removed and added anew */
};

#define PORT_DRIVER_MATCH_MAX 8

struct port_driver {
	char origin[256]; /* "built-in" or a path */
	char name[PORT_KEY_SIZE];
	/* The ethdev driver names that the file applies to. */
	char match[PORT_DRIVER_MATCH_MAX][PORT_KEY_SIZE];
	unsigned match_count;
	bool pci;	 /* the file has a binding, so it describes PCI devices */
	bool bifurcated; /* the device stays bound to its kernel driver */
	/* Buffer limits of transmitted frames. 0 means that the device's own limit applies. */
	uint32_t frame_segments_max;	  /* in a frame without TSO */
	uint32_t tso_segments_max;	  /* in a TSO frame */
	uint32_t tso_window_segments_max; /* in one segment of a TSO frame, including the header */
	bool park_interrupts;		  /* shards are parked while an interrupt callback runs */
	char description[256];
	char remedy[256]; /* what to do when the device cannot be added */
	uint32_t rings_rx, rings_tx, rings_tx_free;
	bool keeps_mbufs; /* of its receive ring, when it is closed */
	uint32_t queues_max;
	char queues_devarg[PORT_KEY_SIZE];
	uint32_t mtu_max;
	bool checksum_hw, chains, tso;
	bool isolated, own_mac, mac_devarg, promiscuous;
	char socket_devarg[PORT_KEY_SIZE];
	char socket_bound_when[64];
	char socket_abstract_when[64];
	uint32_t redial; /* enum port_redial */
	char redial_when[64];
	uint32_t redial_after_ms;
	unsigned devarg_count;
	struct port_arg devargs[PORT_ARGS_MAX];
};

/** A file compiled in: name of the driver and its text. Ends with a NULL name. */
struct port_driver_text {
	const char *name;
	const char *text;
};
extern const struct port_driver_text port_driver_texts[];

/** Parses one driver file. 0 or -EINVAL, `error` with origin:line:column. */
int port_driver_parse(struct port_driver *driver, const char *text, const char *origin, char *error,
	size_t error_size);
/**
 * Loads the driver file for `name`, which is an ethdev driver name ("net_e1000_em") or the name of
 * a virtual device ("net_memif0"). A `path` other than NULL or "auto" names the file to use.
 * Otherwise an installed file takes precedence over the built-in copy, and the generic file applies
 * when no file matches. Returns 0, or -errno with `error` filled.
 */
int port_driver_load(struct port_driver *driver, const char *name, const char *path, char *error,
	size_t error_size);
/** Does the search of port_driver_load(), with `folder` as the folder of installed files. */
int port_driver_find(struct port_driver *driver, const char *name, const char *folder, char *error,
	size_t error_size);

/* --- A unix socket that the device will bind --- */

struct port_socket {
	char path[108]; /* empty: none claimed */
	int lock_fd;
};

/**
 * Takes the lock file next to the socket and removes a socket that a dead process left. 0, or
 * -EADDRINUSE when a live process has it, or -errno.
 */
int port_socket_claim(struct port_socket *s, const char *path, char *error, size_t error_size);
void port_socket_release(struct port_socket *s);

/* --- pci.c --- */

/** Checks that `address` is a NIC with a kernel driver that DPDK can use. Returns 0 or -ENODEV. */
int port_pci_check_bound(const char *address, char *error, size_t error_size);
/**
 * Checks that this process could open the NIC through VFIO and map `memory_bytes` for DMA. The
 * process must not have the NIC open yet. Returns 0, or -errno with `error` filled.
 */
int port_pci_check_access(
	const char *address, uint64_t memory_bytes, char *error, size_t error_size);

/* --- nic.c --- */

enum port_event {
	PORT_EVENT_RESET = 1 << 0,
	PORT_EVENT_REMOVED = 1 << 1,
};

/** One DPDK device: a port's own device, or a member of its bond. */
struct port_nic {
	struct port_device device;
	bool attached;
	bool leaving;		    /* a removed bond member that must not be attached again yet */
	bool usable;		    /* a bond member that can carry traffic */
	uint16_t ethdev_id;	    /* valid while the device is attached */
	struct rte_eth_stats stats; /* the device's counters at the last reading */
	uint64_t crc_errors;
	atomic_uint events; /* enum port_event; set by EAL's interrupt thread */
};

/** Probes the device unless it is attached already. Returns 0, or -errno with `error` filled. */
int port_nic_attach(struct port_nic *nic, char *error, size_t error_size);
/** Closes and removes the device if it is attached. The device must be stopped. */
void port_nic_detach(struct port_nic *nic);
/** Describes a failed `action` in `error`, with DPDK's log since `mark`. Returns `rc` or -EIO. */
int port_nic_fail(const struct port_nic *nic, int rc, uint64_t mark, const char *action,
	char *error, size_t error_size);

/* --- The port --- */

/** The configured addresses and the link-local address that the stack derives. */
#define PORT_ADDRESSES_MAX (RP_PORT_ADDRESSES_MAX + 1)

enum port_state {
	PORT_UNPLUGGED, /* the device is absent or not configured */
	PORT_STOPPED,
	PORT_RUNNING, /* the shards may use the device */
};

/** The largest numbers of buffers that a device accepts. */
struct port_segment_limits {
	uint16_t frame;	     /* in a frame without TSO; 1 if the device takes no chains */
	uint16_t tso;	     /* in a TSO frame */
	uint16_t tso_window; /* in one segment of a TSO frame, including the header */
};

/** The transmit watchdog's state for one pair of counters. */
struct port_watchdog {
	uint64_t offered, sent;
	unsigned strikes;
};

/** One frame that the impairment holds. */
struct port_held {
	uint64_t due_ns;
	uint64_t order; /* of arrival: equal times leave in order */
	struct rte_mbuf *frame;
};

/** Frames held by an impairment: a heap, the earliest on top. */
struct port_hold {
	struct rp_impair impair;
	bool active; /* there is an impairment, or a frame is still held */
	uint32_t count, count_max;
	uint64_t order;
	struct port_held *heap;
};

struct rp_port_queue {
	/* Written with the lcores parked, read by the polling lcore. */
	bool running;
	bool tso;     /* the device cuts super-segments */
	bool prepare; /* frames go through rte_eth_tx_prepare() */
	bool lacp;    /* this queue lets the bond send its LACP frames */
	uint16_t ethdev_id, index;
	uint32_t frame_bytes_max;
	struct port_segment_limits limits;
	struct rte_ring *kernel_frames; /* see flow_isolation.c; usually NULL */
	struct rte_mempool *pool, *linear_pool, *gso_pool;
	struct rp_port *port;

	/* The polling lcore's own. */
	uint32_t pending_head, pending_count;
	bool stalled;	   /* the device refused a frame since the last flush */
	bool distrust;	   /* its word about received checksums was wrong */
	uint32_t to_check; /* so many more of the frames that it calls sound are summed */
	uint64_t lacp_sent_ns;
	uint64_t link_ups_seen, failovers_seen;
	struct port_hold rx_hold, tx_hold;
	struct rte_mbuf *pending[RP_PORT_TX_PENDING_MAX];
	uint32_t pending_bytes[RP_PORT_TX_PENDING_MAX];

	/* Written by the polling lcore, read by any thread. */
	_Alignas(RP_CACHE_LINE) struct rp_port_queue_counters counters;
};

struct rp_port {
	/* The control thread's own. */
	struct rp_port_config config; /* its texts are not kept */
	struct port_nic nic;
	struct port_nic members[RP_PORT_MEMBERS_MAX];
	unsigned member_count;
	int primary_member; /* of an active-backup bond; -1 before the first */
	struct port_driver driver;
	struct port_socket socket;
	unsigned serial; /* in names of pools and rings */
	enum port_state state;
	bool created;	/* the stack has been told the port's MAC address, queues and offloads */
	bool redials;	/* this end of a shared-memory device dials its peer */
	bool peer_lost; /* the link stays down until the device is added again */
	bool flow_isolation;
	int kernel_socket; /* see flow_isolation.c; usually -1 */
	struct rte_ring *kernel_frames;
	uint32_t speed_mbps;
	uint64_t checked_ns;
	struct port_watchdog nic_watchdog, queue_watchdogs[RP_SHARDS_MAX];
	uint16_t mtu, queue_count, queues_made;
	uint16_t rx_descriptors, tx_descriptors;
	uint32_t flags;
	uint8_t rss_key[RP_PORT_RSS_KEY_BYTES];
	bool has_rss_key;
	uint8_t rss_key_size; /* of the device */
	uint64_t rss_types;
	uint16_t rss_table_size;
	uint8_t mac[6];
	int socket_id;
	uint64_t down_since_ns, tried_ns; /* 0 = not known yet */
	struct rte_mempool *linear_pool, *gso_pool;
	struct rte_ring **rings; /* of a pair: the ones that this port receives from */
	struct rp_port_queue *queues;

	/* Written by the control thread, read by any. */
	_Alignas(RP_CACHE_LINE) atomic_bool link_up;
	struct rp_port_counters counters;
};

/** Adds one to a counter that only this thread writes. */
#define PORT_COUNT(counters, name, n)                                                \
	atomic_store_explicit(&(counters)->name,                                     \
		atomic_load_explicit(&(counters)->name, memory_order_relaxed) + (n), \
		memory_order_relaxed)

/** Adds the device, negotiates and starts it. 0 or -errno with `error` filled. */
int port_plug(struct rp_port *p, char *error, size_t error_size);
/** Stops and removes the device. */
void port_unplug(struct rp_port *p);
/** rte_eth_dev_start(), and lets the lcores in. 0 or -errno with `error` filled. */
int port_start(struct rp_port *p, char *error, size_t error_size);
/** Keeps the lcores out, and rte_eth_dev_stop(). */
void port_stop(struct rp_port *p);

/** Resets the device, or removes it and adds it again. Returns 0, or -errno with `error` filled. */
int port_reset(struct rp_port *p, char *error, size_t error_size);
/** Lists the IP addresses of the stack on this port, and returns their number. */
unsigned port_addresses(const struct rp_port *p, struct rp_port_address out[PORT_ADDRESSES_MAX]);

/* supervise.c */

/** Reads the device's link state and publishes it. */
void port_update_link(struct rp_port *p);

/* bond.c */

/**
 * Attaches the members and creates the bond device. A new port needs all of its members, and a
 * running node needs one. Returns 0, or -errno with `error` filled.
 */
int port_bond_attach(struct rp_port *p, char *error, size_t error_size);
/** Reads the members' states and counts a failover. Returns true if a member can carry traffic. */
bool port_bond_update(struct rp_port *p);
/** Tries to attach the members that are gone. Returns true if one has returned. */
bool port_bond_member_returned(struct rp_port *p);

/* flow_isolation.c */

/** Returns true if the kernel has a routable IP address or a stacked interface on the NIC. */
bool port_is_shared_with_kernel(const struct port_nic *nic);
/** Puts a device that is not yet configured into isolated mode. Returns 0, or -errno. */
int port_isolation_enable(struct rp_port *p, char *error, size_t error_size);
/** Creates the flow rules and the packet socket of a started device. Returns 0, or -errno. */
int port_isolation_start(struct rp_port *p, char *error, size_t error_size);
/** Removes the flow rules and closes the packet socket. */
void port_isolation_stop(struct rp_port *p);
/** Passes the frames that wait in the packet socket to the first receive queue. */
void port_isolation_poll(struct rp_port *p);

/* port_offload.c */

/* What was asked of a device, for one rte_eth_dev_configure(). */
struct port_negotiated {
	struct rte_eth_conf conf;
	uint8_t rss_key[64];
	uint32_t flags;
	struct port_segment_limits limits;
	bool prepare, tso;
};

/**
 * What the device can do against what the configuration wants and the driver file lets it. 0 or
 * -errno with `error` filled; what is refused and can be done in software is counted.
 */
int port_negotiate(struct rp_port *p, const struct rte_eth_dev_info *info,
	struct port_negotiated *n, char *error, size_t error_size);
/** The device has started: programs the table of RSS and reads it and the key back. */
int port_rss_program(struct rp_port *p, char *error, size_t error_size);
/** Does the driver take the kinds of frames that we are going to send? Else offloads go. */
void port_check_samples(struct rp_port *p);
/** Of frames that the device calls sound: sums the first ones itself. */
void port_check_rx(struct rp_port_queue *q, struct rte_mbuf **burst, uint16_t n);

/** Frames of a queue that are summed after a start though the device calls them sound. */
#define PORT_CHECK_RX 64

/* port_gso.c */

/** Internet checksum of bytes of a chain, not inverted. */
uint16_t port_l4_sum(const struct rte_mbuf *m, uint32_t offset, uint32_t length);

/** Returns true if a device with these limits can read the TSO frame's chain of buffers. */
bool port_tso_fits(const struct rte_mbuf *frame, const struct port_segment_limits *limits);

/** Of a super-segment; headers lie in its first mbuf. */
#define PORT_GSO_SEGMENTS_MAX 128
/**
 * Cuts a super-segment into frames with payloads of tso_segsz, by reference, or where `chains` is
 * false by copying; take. Checksums are made unless the offload flags `keep` leave them to the
 * device. How many; 0: freed, no buffers or malformed.
 */
unsigned port_gso(struct rte_mempool *pool, struct rte_mbuf *frame, bool chains, uint64_t keep,
	struct rte_mbuf *out[PORT_GSO_SEGMENTS_MAX]);

/** 0 or -ENOMEM. `held_max` bounds the frames held. */
int port_hold_init(
	struct port_hold *h, const struct rp_impair_spec *spec, uint64_t seed, uint32_t held_max);
void port_hold_fini(struct port_hold *h);
void port_hold_set(struct port_hold *h, const struct rp_impair_spec *spec);
/** Decides on `frame` (take): dropped, or held until it is due. */
void port_hold_push(struct port_hold *h, struct rte_mbuf *frame, struct rte_mempool *pool,
	struct rp_port_queue_counters *counters, bool rx, uint64_t now_ns);
/** The next frame that is due, or NULL. */
struct rte_mbuf *port_hold_pop(struct port_hold *h, uint64_t now_ns);
/** When the next one is due; RP_NEVER when none is held. */
uint64_t port_hold_next_ns(const struct port_hold *h);
