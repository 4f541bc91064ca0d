/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Types and functions that the files of lib/net/port and their unit tests share. The port's owner
 * calls these functions unless a comment says otherwise. The owner is the port's helper thread
 * while that thread exists, and otherwise the control thread. The functions on frames run on a
 * queue's lcore.
 */

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <rte_ethdev.h>

#include <net/port/port.h>

struct rte_ring;

/** Formats a message into `error`, which may be NULL, and returns `code`. */
__attribute__((format(printf, 4, 5))) int port_fail(
	char *error, size_t error_size, int code, const char *format, ...);

/** Returns the current position in DPDK's log, for a later port_log_since(). */
uint64_t port_log_mark(void);

/**
 * Copies the first warnings and errors that DPDK logged since `mark` into `text`, joined by "; ".
 */
void port_log_since(uint64_t mark, char *text, size_t text_size);

/**
 * Redirects DPDK's log to RP_LOG and starts keeping recent lines.
 *
 * @return 0 or -ENOMEM.
 */
int port_log_open(void);

/** Demotes the calling thread's DPDK log lines to debug level while failures are expected. */
void port_log_quiet(bool quiet);

/** Restores DPDK's default log stream and closes the stream of port_log_open(). */
void port_log_close(void);

/**
 * Resolves EAL's own rte_intr_* functions, which quiesce_intr.c interposes. Any thread may call
 * this function.
 *
 * @return 0, or -ENOSYS if the interposition does not work in this program.
 */
int quiesce_intr_bind(void);

/**
 * Ends EAL's interrupt thread after the last port is closed. rte_eal_cleanup() would otherwise
 * unmap memory that the thread still uses, which sometimes crashes the process.
 */
void quiesce_intr_end(void);

/**
 * Locks the quiesce mutex. This recursive mutex serializes the calls into a driver that requires
 * quiescing with that driver's interrupt callbacks. A callback that is registered under the mutex
 * later runs under the mutex, with the lcores quiesced. Any thread may call this function.
 *
 * @param cancelled A flag that quiesce_cancel() sets to abandon the wait; may be NULL.
 * @return False, without the mutex, if the wait was cancelled.
 */
bool quiesce_mutex_lock(const bool *cancelled);

/** Releases a level of the quiesce mutex, which the calling thread must hold. */
void quiesce_mutex_unlock(void);

/** Returns true if the calling thread holds the quiesce mutex at any depth. */
bool quiesce_mutex_is_mine(void);

/**
 * Sets *cancelled and wakes the threads that wait in quiesce_mutex_lock(). Any thread may call this
 * function.
 */
void quiesce_cancel(bool *cancelled);

/** Counts an interrupt callback that ran with the lcores quiesced. */
void quiesce_count_callback(void);

/** Counts a callback that was unregistered while it waited for the quiesce mutex. */
void quiesce_count_cancelled(void);

/** Counts a callback that was removed because its descriptor had been closed. */
void quiesce_count_stale(void);

/** Adjusts the number of wrapped callbacks by `by`, which is 1 or -1. */
void quiesce_count_wrapped(int by);

/* devargs.c */

#define PORT_ARGS_MAX 24
#define PORT_KEY_SIZE 32
#define PORT_VALUE_SIZE 128
#define PORT_ARGS_TEXT_SIZE 1024

enum port_bus {
	PORT_BUS_VDEV,
	PORT_BUS_PCI,
	PORT_BUS_MAC, /* an already probed device, named by its MAC address */
};

struct port_arg {
	char key[PORT_KEY_SIZE];
	char value[PORT_VALUE_SIZE];
};

/** A parsed device string: the device's name and its key=value arguments. */
struct port_device {
	enum port_bus bus;
	char name[64]; /* "net_memif0", "0000:03:00.0", "02:..." */
	uint8_t mac[6];
	unsigned arg_count;
	struct port_arg args[PORT_ARGS_MAX];
};

/**
 * Parses a device string into *device.
 *
 * @return 0, or -EINVAL with `error` filled.
 */
int port_device_parse(const char *text, struct port_device *device, char *error, size_t error_size);

/** Parses a MAC address of the form "xx:xx:xx:xx:xx:xx". Returns false for any other text. */
bool port_mac_parse(const char *text, uint8_t mac[6]);

/** Returns the value of a device argument, or NULL. The string belongs to `device`. */
const char *port_device_arg(const struct port_device *device, const char *key);

/**
 * Sets a device argument.
 *
 * @param over True to overwrite an existing value, false to keep that value.
 * @return 0, or -ENOSPC if there are too many arguments or a string is too long.
 */
int port_device_set(struct port_device *device, const char *key, const char *value, bool over);

/**
 * Returns true if the device has the argument in `condition`, such as "role=server". An empty
 * condition is false.
 */
bool port_device_is(const struct port_device *device, const char *condition);

/**
 * Formats the arguments as "key=value,..." for EAL.
 *
 * @return 0, or -ENOSPC if `text` is too small.
 */
int port_device_format_args(const struct port_device *device, char *text, size_t text_size);

/* driver.c */

/** How a port reconnects after its peer process has gone. */
enum port_redial {
	PORT_REDIAL_NONE,    /* the driver reconnects by itself, or has no peer */
	PORT_REDIAL_RESTART, /* stop and start the device */
	PORT_REDIAL_REPLUG,  /* remove the device and add it again */
};

#define PORT_DRIVER_MATCH_MAX 8

/** The contents of a driver file. drivers-config/schema.yaml explains each value. */
struct port_driver {
	char origin[256]; /* "built-in" or a path */
	char name[PORT_KEY_SIZE];
	/* The ethdev driver names that the file applies to. */
	char match[PORT_DRIVER_MATCH_MAX][PORT_KEY_SIZE];
	unsigned match_count;
	bool pci;	 /* the file has a binding, so it describes PCI devices */
	bool bifurcated; /* the device stays bound to its kernel driver */
	bool queues_power_of_two;
	bool set_mtu; /* the device learns its MTU only from rte_eth_dev_set_mtu() */
	/* Buffer limits of transmitted frames. 0 means that the device's own limit applies. */
	uint32_t frame_segments_max;	  /* in a frame without TSO */
	uint32_t tso_segments_max;	  /* in a TSO frame */
	uint32_t tso_window_segments_max; /* in one segment of a TSO frame, including the header */
	uint32_t tso_buffer_bytes_max;	  /* of one buffer in a TSO frame; 0 if unknown */
	bool quiesce_interrupts;	  /* shards are quiesced while an interrupt callback runs */
	bool rx_interrupts;		  /* an arriving frame can wake a sleeping shard */
	char description[256];
	char remedy[256]; /* advice for the error message when the device cannot be added */
	uint32_t rings_rx, rings_tx, rings_tx_free;
	bool keeps_mbufs; /* the driver leaks the mbufs of its receive ring on close */
	uint32_t queues_max;
	char queues_devarg[PORT_KEY_SIZE];
	uint32_t mtu_max;
	bool checksum_hw, chains, scatter, tso, lro;
	bool external_by_va;	/* the device gets the virtual address of an external buffer */
	uint32_t lro_bytes_max; /* 0 means that the device's own limit applies */
	bool vhost; /* a vhost back end, whose offloads depend on the peer; see vhost.c */
	/** The driver's checksum offload cuts the headers off the mbuf that it is given. */
	bool checksum_trims;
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

/** A driver file that is compiled into the program. An entry with a NULL name ends the table. */
struct port_driver_text {
	const char *name;
	const char *text;
};
extern const struct port_driver_text port_driver_texts[];

/**
 * Parses the text of a driver file.
 *
 * @param origin The file's name in error messages.
 * @return 0, or -errno with `error` filled with the line and column.
 */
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

/* socket.c */

/** A claim on the path of a unix socket that a device will bind. */
struct port_socket {
	char path[108]; /* empty if no path is claimed */
	int lock_fd;
};

/**
 * Locks the file PATH.lock, and removes a socket that a dead process left at the path.
 *
 * @return 0, -EADDRINUSE if a live process holds the lock, or another -errno; `error` is filled.
 */
int port_socket_claim(struct port_socket *s, const char *path, char *error, size_t error_size);

/** Removes the socket and its lock file. Does nothing if no path is claimed. */
void port_socket_release(struct port_socket *s);

/* pci.c */

/** Checks that `address` is a NIC with a kernel driver that DPDK can use. Returns 0 or -ENODEV. */
int port_pci_check_bound(const char *address, char *error, size_t error_size);
/**
 * Checks that this process could open the NIC through VFIO and map `memory_bytes` for DMA. The
 * process must not have the NIC open yet. Returns 0, or -errno with `error` filled.
 */
int port_pci_check_access(
	const char *address, uint64_t memory_bytes, char *error, size_t error_size);

/* nic.c */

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
	int packet_sockets[RP_SHARDS_MAX]; /* borrowed from the driver net_af_packet */
	unsigned packet_socket_count;
	atomic_uint events; /* enum port_event; set by EAL's interrupt thread */
};

/** Probes the device unless it is attached already. Returns 0, or -errno with `error` filled. */
int port_nic_attach(struct port_nic *nic, char *error, size_t error_size);
/** Closes and removes the device if it is attached. The device must be stopped. */
void port_nic_detach(struct port_nic *nic);
/** Describes a failed `action` in `error`, with DPDK's log since `mark`. Returns `rc` or -EIO. */
int port_nic_fail(const struct port_nic *nic, int rc, uint64_t mark, const char *action,
	char *error, size_t error_size);

/* The port and its queues. */

/** Bytes of the Ethernet header, two VLAN tags and the CRC. */
#define PORT_FRAME_OVERHEAD 26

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

/** A frame that an impairment delays. */
struct port_delayed {
	uint64_t due_ns;
	uint64_t order; /* arrival order, which breaks ties in due_ns */
	struct rte_mbuf *frame;
};

/** The impairment of a queue in one direction, with a min-heap of delayed frames. */
struct port_impairment {
	struct rp_impair impair;
	bool active; /* an impairment is set, or delayed frames remain */
	uint32_t count, count_max;
	uint64_t order;
	struct port_delayed *heap;
};

struct rp_port_queue {
	/* Written with the lcores quiesced, read by the polling lcore. */
	bool running;
	bool prepare;	 /* frames go through rte_eth_tx_prepare() */
	bool lacp;	 /* this queue lets the bond send its LACP frames */
	bool interrupts; /* the device's receive interrupt is in epoll_fd */
	int epoll_fd, interrupt_fd;
	uint16_t ethdev_id, index;
	uint32_t frame_bytes_max;
	struct port_segment_limits limits;
	/*
	 * The IP versions for which the device computes TCP checksums, and for which it performs
	 * TSO, as the flags RTE_MBUF_F_TX_IPV4 and RTE_MBUF_F_TX_IPV6.
	 */
	uint64_t checksums, tso;
	struct rte_ring *kernel_frames; /* see flow_isolation.c; usually NULL */
	struct rte_mempool *pool, *linear_pool, *gso_pool;
	struct rp_port *port;

	/* Private to the polling lcore. */
	uint32_t pending_head, pending_count;
	uint32_t deferred_head, deferred_count;
	uint16_t unreclaimed; /* the TSO frames since the driver last freed its buffers */
	uint16_t burst_max;   /* the most frames of the next receive burst */
	bool stalled;	      /* the device refused a frame since the last flush */
	bool distrust;	      /* the device's verdicts on checksums are ignored */
	uint32_t to_check;    /* further good frames to verify in software */
	bool is_stuck;	      /* the device has taken no frame since `stuck_ns` */
	uint64_t stuck_ns;
	uint64_t lacp_sent_ns;
	uint64_t link_ups_seen, failovers_seen;
	struct port_impairment rx_impair, tx_impair;
	struct rte_mbuf *pending[RP_PORT_TX_PENDING_MAX];
	uint32_t pending_bytes[RP_PORT_TX_PENDING_MAX];
	/* A TSO frame whose segments might not fit `pending`, and the frames behind that frame. */
	struct rte_mbuf *deferred[RP_PORT_TX_PENDING_MAX];

	/* Written by the polling lcore, read by any thread. */
	_Alignas(RP_CACHE_LINE) struct rp_port_queue_counters counters;
};

enum port_command {
	PORT_COMMAND_NONE,
	PORT_COMMAND_SUPERVISE,
	PORT_COMMAND_END,   /* give the port back to the control thread */
	PORT_COMMAND_CLOSE, /* close the device, and then end */
};

/** A port's helper thread; see helper.c. */
struct port_helper {
	/* Private to the control thread. */
	pthread_t thread;
	bool exists;
	int start_error;  /* the last result of pthread_create() */
	bool reported_up; /* the link state at the last rp_port_supervise() */

	/* Protected by `lock`, which no thread holds during a driver call. */
	pthread_mutex_t lock;
	pthread_cond_t commanded;
	enum port_command command;
	uint64_t now_ns; /* the time for PORT_COMMAND_SUPERVISE */
	struct rp_port_info info;
};

struct rp_port {
	struct port_helper helper;
	atomic_bool reset_requested; /* by rp_port_request_reset() */

	/* Written only by the port's owner. */
	struct rp_port_config config; /* a copy without the strings */
	struct port_nic nic;
	struct port_nic members[RP_PORT_MEMBERS_MAX];
	unsigned member_count;
	int primary_member; /* active member of an active-backup bond; initially -1 */
	struct port_driver driver;
	struct port_socket socket;
	unsigned serial; /* makes the names of pools and rings unique */
	enum port_state state;
	bool created;	/* the stack knows the port's MAC address, queues and offloads */
	bool redials;	/* this end of a shared-memory device dials its peer */
	bool peer_lost; /* the link stays down until the device is added again */
	bool held;	/* rp_port_stop() has stopped the device */
	bool flow_isolation;
	int kernel_socket; /* see flow_isolation.c; usually -1 */
	struct rte_ring *kernel_frames;
	uint32_t speed_mbps;
	uint64_t checked_ns;
	uint64_t refused_frames, refusing_until_ns; /* see check_refusals() */
	struct port_watchdog nic_watchdog, queue_watchdogs[RP_SHARDS_MAX];
	uint16_t mtu, queue_count, queues_made;
	uint16_t rx_descriptors, tx_descriptors;
	uint32_t flags;
	uint8_t rss_key[RP_PORT_RSS_KEY_BYTES];
	bool has_rss_key;
	uint8_t rss_key_size; /* the device's key length */
	uint64_t rss_types;
	uint16_t rss_table_size;
	uint8_t mac[6];
	int socket_id;
	uint64_t down_since_ns, tried_ns; /* 0 until first set */
	uint64_t replug_ns;	  /* the next attempt to add an absent NIC; 0 if none is planned */
	unsigned replug_attempts; /* since the last fault */
	struct rte_mempool *linear_pool, *gso_pool;
	struct rte_ring **rings; /* receive rings of a net_ring pair; otherwise NULL */
	struct rp_port_queue *queues;

	/* Written by the port's owner, read by any thread. */
	_Alignas(RP_CACHE_LINE) atomic_bool link_up;
	struct rp_port_counters counters;
};

/** Adds n to a counter that only the calling thread writes. */
#define PORT_COUNT(counters, name, n)                                                \
	atomic_store_explicit(&(counters)->name,                                     \
		atomic_load_explicit(&(counters)->name, memory_order_relaxed) + (n), \
		memory_order_relaxed)

/**
 * Attaches, configures and starts the port's device.
 *
 * @return 0, or -errno with `error` filled.
 */
int port_plug(struct rp_port *p, char *error, size_t error_size);

/** Stops the port's device and detaches the device and any bond members. */
void port_unplug(struct rp_port *p);

/**
 * Starts a configured device and admits the lcores to its queues.
 *
 * @return 0, or -errno with `error` filled.
 */
int port_start(struct rp_port *p, char *error, size_t error_size);

/** Revokes the lcores' access to a running device, and then stops the device. */
void port_stop(struct rp_port *p);

/** Resets the device, or removes it and adds it again. Returns 0, or -errno with `error` filled. */
int port_reset(struct rp_port *p, char *error, size_t error_size);
/** Lists the IP addresses of the stack on this port, and returns their number. */
unsigned port_addresses(const struct rp_port *p, struct rp_port_address out[PORT_ADDRESSES_MAX]);

/** Updates the description that rp_port_info() returns. */
void port_publish_info(struct rp_port *p);

/**
 * Takes the recursive lock under which devices are added, reset and removed, because DPDK's buses
 * are not thread-safe. The wait can be long, so take this lock before the quiesce mutex.
 */
void port_hotplug_lock(void);
/** Releases a level of the lock of port_hotplug_lock(). */
void port_hotplug_unlock(void);

/* helper.c */

/**
 * Has the port's owner close the device. Only the control thread calls this function.
 *
 * @return False if the helper thread did not finish in time, and therefore keeps the port.
 */
bool port_helper_close(struct rp_port *p);

/* supervise.c */

/** Does the work of one rp_port_supervise(), which takes as long as the driver does. */
void port_supervise(struct rp_port *p, uint64_t now_ns);

/**
 * Reads the device's link state and publishes the state. The link counts as down while `peer_lost`
 * is set.
 */
void port_update_link(struct rp_port *p);

/* interrupt.c */

/** Returns true if the device is to be configured with receive interrupts. */
bool port_wants_interrupts(const struct rp_port *p);
/** Connects the queues to the interrupts of a started device. A queue that fails keeps polling. */
void port_interrupts_start(struct rp_port *p);
/** Disconnects the queues before the device stops. The lcores must have lost their access. */
void port_interrupts_stop(struct rp_port *p);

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

/* kernel_interface.c */

/**
 * Checks that the interface of an AF_PACKET or AF_XDP device exists, before EAL starts.
 *
 * @return 0, or -ENODEV with `error` filled.
 */
int port_kernel_interface_check_exists(
	const struct port_device *device, char *error, size_t error_size);

/**
 * Checks that the port's queues receive all frames of the kernel interface behind `nic`, which is
 * the port's own device or a member of its bond. Any other kind of device passes.
 *
 * @return 0, or -EINVAL with `error` filled.
 */
int port_kernel_interface_check(
	const struct rp_port *p, const struct port_nic *nic, char *error, size_t error_size);

/** Finds the packet sockets of an AF_PACKET device that has been attached. */
void port_kernel_interface_find_sockets(struct port_nic *nic);

/**
 * Returns the frames that the kernel has dropped since the last call, because the ring of a packet
 * socket was full. Older drivers of DPDK do not report those frames.
 */
uint64_t port_kernel_interface_take_drops(const struct port_nic *nic);

/** Returns the MTU of the kernel's interface on a device, or 0 without one. Needs no probe. */
uint32_t port_kernel_interface_mtu(const struct port_device *device);

/**
 * Chooses the MTU to configure on the port's device. A bifurcated driver applies that MTU to the
 * kernel's interface, so the device keeps a larger MTU that the interface already has.
 *
 * @return The MTU, or -EINVAL with `error` if the port would raise the MTU of an interface that the
 *   kernel uses.
 */
int port_device_mtu(const struct rp_port *p, const struct rte_eth_dev_info *info, char *error,
	size_t error_size);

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

/* offload.c */

/* The result of negotiation: the ethdev configuration and the port's capabilities. */
struct port_negotiated {
	struct rte_eth_conf conf;
	uint8_t rss_key[64];
	uint32_t flags;
	struct port_segment_limits limits;
};

/** Returns the flags that a port has while its device waits for the peer process. */
uint32_t port_flags_without_peer(const struct rp_port *p);

/** Returns true if the configuration and the driver file ask for LRO. */
bool port_wants_lro(const struct rp_port *p);

/** Tells a queue which of the port's `flags` the device performs. The lcores must be quiesced. */
void port_queue_set_offloads(struct rp_port_queue *q, uint32_t flags);

/**
 * Chooses the offloads that the configuration requests and both the driver file and the device
 * allow. A missing offload that software can replace is logged and counted.
 *
 * @return 0, or -errno with `error` filled if a required feature is missing.
 */
int port_negotiate(struct rp_port *p, const struct rte_eth_dev_info *info,
	struct port_negotiated *n, char *error, size_t error_size);

/**
 * Completes port_negotiate() with the limits on buffers and the size of the RSS table.
 *
 * @param info Must be read between the device's configuration and its start. Before that time bnxt
 *             reports no RSS table, and after that time mlx5 reports a shrunken one.
 * @return 0, or -ENOTSUP with `error` filled if RSS is required and has no usable table.
 */
int port_read_limits(struct rp_port *p, const struct rte_eth_dev_info *info,
	struct port_negotiated *n, char *error, size_t error_size);

/**
 * Programs the RSS key and table of a started device, and sets RP_PORT_RSS if both read back
 * correctly.
 *
 * @return 0, or -errno with `error` filled if RSS is required and failed.
 */
int port_rss_program(struct rp_port *p, char *error, size_t error_size);

/**
 * Passes sample frames to rte_eth_tx_prepare(), for each transmit offload and IP version.
 * Software takes over the combinations that the driver refuses.
 */
void port_check_samples(struct rp_port *p);

/**
 * Verifies the first frames that the device marks as good. After a mismatch, the function clears
 * the checksum flags of every frame, so that the stack verifies them.
 */
void port_check_rx(struct rp_port_queue *q, struct rte_mbuf **burst, uint16_t n);

/** Number of good frames per queue that are verified after each start. */
#define PORT_CHECK_RX 64

/* vhost.c */

/** Adapts the transmit offloads of a vhost port to the peer that is connected now, if any. */
void port_vhost_follow_peer(struct rp_port *p, bool link_up);

/* io.c */

/** Drops and counts the frames that wait for the device. Call on the lcore, or with it quiesced. */
void port_drop_pending(struct rp_port_queue *q);

/* gso.c */

/** Returns the folded Internet sum, not inverted, of `length` bytes at `offset` in a chain. */
uint16_t port_l4_sum(const struct rte_mbuf *m, uint32_t offset, uint32_t length);

/** Returns true if a device with these limits can read the TSO frame's chain of buffers. */
bool port_tso_fits(const struct rte_mbuf *frame, const struct port_segment_limits *limits);

/** Maximum number of segments that port_gso() makes from a frame. */
#define PORT_GSO_SEGMENTS_MAX 128
/**
 * Segments a TSO frame in software, and takes ownership of the frame. The headers must be in the
 * first mbuf.
 *
 * @param chains True to reference the payload, false to copy the payload.
 * @param keep Checksum offload flags to leave to the device. Other checksums are computed here.
 * @return The number of frames in `out`, or 0 if the frame is malformed or mbufs ran out.
 */
unsigned port_gso(struct rte_mempool *pool, struct rte_mbuf *frame, bool chains, uint64_t keep,
	struct rte_mbuf *out[PORT_GSO_SEGMENTS_MAX]);

/**
 * Initializes an impairment that can delay up to held_max frames.
 *
 * @return 0 or -ENOMEM.
 */
int port_impair_init(struct port_impairment *h, const struct rp_impair_spec *spec, uint64_t seed,
	uint32_t held_max);

/** Frees an impairment's heap and every frame that is still delayed. */
void port_impair_fini(struct port_impairment *h);

/** Changes an impairment's parameters. Frames that are already delayed keep their due times. */
void port_impair_set(struct port_impairment *h, const struct rp_impair_spec *spec);

/**
 * Drops, duplicates or delays a frame as the impairment decides. Takes ownership of the frame.
 *
 * @param pool Supplies the mbufs of duplicates.
 * @param rx Selects the counter for a drop.
 */
void port_impair_push(struct port_impairment *h, struct rte_mbuf *frame, struct rte_mempool *pool,
	struct rp_port_queue_counters *counters, bool rx, uint64_t now_ns);

/** Removes and returns the next frame that is due at now_ns, or NULL. */
struct rte_mbuf *port_impair_pop(struct port_impairment *h, uint64_t now_ns);

/** Returns the due time of the next delayed frame, or RP_NEVER if there is none. */
uint64_t port_impair_next_ns(const struct port_impairment *h);
