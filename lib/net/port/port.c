/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Validates port configurations, and creates and destroys ports and their mbuf pools. ethdev.c
 * operates the device.
 */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>

#include <rte_eth_ring.h>
#include <rte_ethdev.h>
#include <rte_ring.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <net/port/quiesce.h>

#include "port_priv.h"

#define MTU_DEFAULT 1500
#define DATA_ROOM_MIN 2048
/** Extra mbufs to allow for the per-lcore mempool caches. */
#define POOL_CACHES 2048
#define RX_DESCRIPTORS_MAX 32768
#define PAIR_RING_COUNT 1024
/** Space for Ethernet with a VLAN tag, IPv6, and TCP with options. */
#define GSO_HEADERS_MAX 128
/** Estimated memory of a device's rings and control structures. */
#define DEVICE_BYTES (8ull << 20)
/** The pauses for a busy device double. Their sum exceeds the 10 s that lazy RCU can take. */
#define BUSY_PAUSE_FIRST_MS 50
#define BUSY_PAUSE_LAST_MS 6400

static unsigned serial_next;

static uint16_t mtu_of(const struct rp_port_config *c)
{
	return c->mtu > 0 ? c->mtu : MTU_DEFAULT;
}

static uint16_t data_room_of(const struct rp_port_config *c)
{
	return (uint16_t)RP_MAX(DATA_ROOM_MIN, (mtu_of(c) + PORT_FRAME_OVERHEAD + 63) & ~63);
}

/*
 * Returns the size of a receive ring. A bifurcated NIC gives each frame the descriptors that the
 * largest frame needs, rounded up to a power of two, so its ring grows to hold as many frames.
 */
static uint32_t rx_descriptors_of(const struct rp_port_config *c, const struct port_device *device,
	const struct port_driver *d)
{
	uint32_t frame_bytes, per_frame;

	if (c->rx_descriptors > 0)
		return c->rx_descriptors;
	if (!d->bifurcated)
		return d->rings_rx;
	frame_bytes = RP_MIN(port_kernel_interface_mtu(device), d->mtu_max) + PORT_FRAME_OVERHEAD;
	if (c->lro == RP_PORT_CHOICE_ON)
		frame_bytes = RP_MAX(frame_bytes, d->lro_bytes_max);
	per_frame = rte_align32pow2((frame_bytes + data_room_of(c) - 1) / data_room_of(c));
	return RP_MIN(d->rings_rx * per_frame, (uint32_t)RX_DESCRIPTORS_MAX);
}

static uint32_t rx_mbufs_of(const struct rp_port_config *c, uint32_t rx_descriptors)
{
	uint32_t extra = c->rx_mbufs_extra > 0 ? c->rx_mbufs_extra : RP_PORT_RX_MBUFS_EXTRA;

	/* Each member of a bond fills a receive ring of its own. */
	return rx_descriptors * RP_MAX(c->member_count, 1u) + extra + 2 * RP_PORT_BURST_MAX +
	       POOL_CACHES;
}

static uint32_t linear_mbufs_of(uint32_t queues, uint32_t tx_descriptors)
{
	return queues * (tx_descriptors + RP_PORT_TX_PENDING_MAX + RP_PORT_BURST_MAX) + POOL_CACHES;
}

/* Returns true if the port may need software segmentation, which is also the fallback for TSO. */
static bool may_segment(const struct rp_port_config *c, const struct port_driver *d)
{
	return c->tso == RP_PORT_CHOICE_ON || (c->tso == RP_PORT_CHOICE_AUTO && d->tso);
}

/* Sizes the GSO pool. With chains, each segment needs a header mbuf and an indirect mbuf. */
static uint32_t gso_mbufs_of(uint32_t queues, uint32_t tx_descriptors, bool chains)
{
	return (chains ? 2 : 1) *
	       (queues * (tx_descriptors + RP_PORT_TX_PENDING_MAX + PORT_GSO_SEGMENTS_MAX) +
		       POOL_CACHES);
}

static uint16_t gso_data_room(const struct rp_port_config *c, const struct port_driver *d)
{
	return d->chains ? GSO_HEADERS_MAX : data_room_of(c);
}

bool rp_port_needs_pci(const char *text)
{
	struct port_device d;

	return port_device_parse(text, &d, NULL, 0) == 0 && d.bus != PORT_BUS_VDEV;
}

/* Adds the driver file's device arguments that the device string does not set. */
static int add_driver_args(struct port_device *device, const struct port_driver *driver,
	char *error, size_t error_size)
{
	for (unsigned i = 0; i < driver->devarg_count; i++)
		if (port_device_set(
			    device, driver->devargs[i].key, driver->devargs[i].value, false) < 0)
			return port_fail(error, error_size, -EINVAL,
				"device %s: too many arguments", device->name);
	return 0;
}

static int check_mtu(const struct rp_port_config *c, const struct port_device *device,
	const struct port_driver *driver, char *error, size_t error_size)
{
	if (mtu_of(c) >= 576 && mtu_of(c) <= driver->mtu_max)
		return 0;
	return port_fail(error, error_size, -EINVAL,
		"device %s: mtu %u is not between 576 and %u, the limit in the driver file (%s); change the port's mtu",
		device->name, mtu_of(c), driver->mtu_max, driver->origin);
}

static int check_members(const struct rp_port_config *c, const struct port_device *device,
	char *error, size_t error_size)
{
	struct port_device member;
	int rc = 0;

	if (c->member_count > RP_PORT_MEMBERS_MAX || c->address_count > RP_PORT_ADDRESSES_MAX)
		return port_fail(error, error_size, -EINVAL,
			"device %s: a port has at most %d members and %d addresses", c->device,
			RP_PORT_MEMBERS_MAX, RP_PORT_ADDRESSES_MAX);
	if (c->member_count > 0 && device->arg_count > 0)
		return port_fail(error, error_size, -EINVAL,
			"device %s: a bond takes no device arguments; use members and bond_mode",
			device->name);
	for (unsigned i = 0; i < c->member_count && rc == 0; i++)
		rc = port_device_parse(c->members[i], &member, error, error_size);
	return rc;
}

/*
 * Parses the device string and loads its driver file. The driver of a NIC is not known before the
 * NIC is probed, so the generic file stands in until identify() has run.
 */
static int read_config(const struct rp_port_config *c, struct port_device *device,
	struct port_driver *driver, char *error, size_t error_size)
{
	int rc = port_device_parse(c->device, device, error, error_size);

	if (rc == 0)
		rc = port_driver_load(driver,
			device->bus == PORT_BUS_VDEV ? device->name : "generic", c->driver_config,
			error, error_size);
	if (rc == 0 && device->bus == PORT_BUS_VDEV)
		rc = add_driver_args(device, driver, error, error_size);
	if (rc == 0)
		rc = check_mtu(c, device, driver, error, error_size);
	if (rc == 0)
		rc = check_members(c, device, error, error_size);
	if (rc < 0)
		return rc;
	if (c->queues < 1 || c->queues > RP_SHARDS_MAX)
		return port_fail(error, error_size, -EINVAL, "device %s: queues must be 1 to %d",
			device->name, RP_SHARDS_MAX);
	if (driver->vhost && port_device_arg(device, "tso"))
		return port_fail(error, error_size, -EINVAL,
			"device %s: the port sets the argument tso itself; remove that argument, and use "
			"the option lro",
			device->name);
	if (c->mbuf_priv_size % 8 != 0)
		return port_fail(error, error_size, -EINVAL,
			"device %s: mbuf_priv_size must be a multiple of 8", device->name);
	return 0;
}

/* Returns the port's own device string for index 0, and those of its members after it. */
static const char *device_string(const struct rp_port_config *c, unsigned index)
{
	return index == 0 ? c->device : c->members[index - 1];
}

/* Returns the path of the socket file that a device creates, or NULL. */
static const char *bound_socket_of(const struct port_device *device, const struct port_driver *d)
{
	if (d->socket_devarg[0] == '\0' || !port_device_is(device, d->socket_bound_when) ||
		port_device_is(device, d->socket_abstract_when))
		return NULL;
	return port_device_arg(device, d->socket_devarg);
}

bool rp_port_bound_socket(const struct rp_port_config *c, char *path, size_t path_size)
{
	struct port_device device;
	struct port_driver driver;
	const char *socket;

	if (read_config(c, &device, &driver, NULL, 0) < 0)
		return false;
	socket = bound_socket_of(&device, &driver);
	if (socket)
		snprintf(path, path_size, "%s", socket);
	return socket != NULL;
}

/* Checks that the host has a device's NIC or interface, and that DPDK can drive the NIC. */
static int check_present(const struct port_device *d, char *error, size_t error_size)
{
	if (d->bus == PORT_BUS_PCI)
		return port_pci_check_bound(d->name, error, error_size);
	if (d->bus == PORT_BUS_VDEV)
		return port_kernel_interface_check_exists(d, error, error_size);
	return 0;
}

int rp_port_check_device(const char *device, char *error, size_t error_size)
{
	struct port_device d;
	int rc = port_device_parse(device, &d, error, error_size);

	return rc == 0 ? check_present(&d, error, error_size) : rc;
}

int rp_port_check_host(
	const struct rp_port_config *c, uint64_t memory_bytes, char *error, size_t error_size)
{
	int rc = rp_port_check(c, error, error_size);

	for (unsigned i = 0; i <= c->member_count && rc == 0; i++) {
		struct port_device d;

		rc = port_device_parse(device_string(c, i), &d, error, error_size);
		if (rc == 0)
			rc = check_present(&d, error, error_size);
		if (rc == 0 && d.bus == PORT_BUS_PCI)
			rc = port_pci_check_access(d.name, memory_bytes, error, error_size);
	}
	return rc;
}

void rp_port_allow_devices(const struct rp_port_config *c, struct rp_eal_config *eal)
{
	for (unsigned i = 0; i <= c->member_count; i++)
		if (rp_port_needs_pci(device_string(c, i)) && eal->nic_count < RP_EAL_NICS_MAX)
			eal->nics[eal->nic_count++] = device_string(c, i);
}

int rp_port_check(const struct rp_port_config *c, char *error, size_t error_size)
{
	struct port_device device;
	struct port_driver driver;
	const char *socket;
	int rc = read_config(c, &device, &driver, error, error_size);

	if (rc < 0 || driver.socket_devarg[0] == '\0')
		return rc;
	socket = port_device_arg(&device, driver.socket_devarg);
	if (!socket || *socket == '\0')
		return port_fail(error, error_size, -EINVAL,
			"device %s: add the argument %s=<socket path>, with the same path at both ends",
			device.name, driver.socket_devarg);
	return 0;
}

uint64_t rp_port_memory_bytes(const struct rp_port_config *c)
{
	struct port_device device;
	struct port_driver driver;
	uint32_t rx, tx;

	if (read_config(c, &device, &driver, NULL, 0) < 0)
		return 0;
	/* Only a bifurcated NIC has an interface in the kernel. */
	if (device.bus != PORT_BUS_VDEV && port_kernel_interface_mtu(&device) > 0)
		port_driver_load(&driver, "net_mlx5", c->driver_config, NULL, 0);
	/* The file of another NIC is unknown before the probe, and may allow TSO. */
	if (device.bus == PORT_BUS_PCI)
		driver.tso = true;
	/* Such a NIC may be Azure's, whose copies of chains take more memory than TSO would. */
	if (device.bus == PORT_BUS_MAC)
		driver.chains = false;
	rx = rx_descriptors_of(c, &device, &driver);
	tx = c->tx_descriptors > 0 ? c->tx_descriptors : driver.rings_tx;
	return c->queues * rp_pool_bytes(rx_mbufs_of(c, rx), data_room_of(c), c->mbuf_priv_size) +
	       (driver.chains ? 0
			      : rp_pool_bytes(linear_mbufs_of(c->queues, tx), data_room_of(c), 0)) +
	       (may_segment(c, &driver) ? rp_pool_bytes(gso_mbufs_of(c->queues, tx, driver.chains),
						  gso_data_room(c, &driver), 0)
					: 0) +
	       DEVICE_BYTES * (1 + c->member_count);
}

uint32_t rp_port_tx_frames_max(const struct rp_port_config *c)
{
	struct port_device device;
	struct port_driver driver;
	uint32_t tx;

	if (read_config(c, &device, &driver, NULL, 0) < 0)
		return 0;
	tx = c->tx_descriptors > 0 ? c->tx_descriptors : driver.rings_tx;
	return tx * RP_MAX(c->member_count, 1u) + RP_PORT_TX_PENDING_MAX + RP_PORT_BURST_MAX;
}

static void choose_mac(struct rp_port *p)
{
	if (getrandom(p->mac, sizeof(p->mac), 0) != sizeof(p->mac))
		memset(p->mac, (int)p->serial, sizeof(p->mac));
	p->mac[0] = (uint8_t)((p->mac[0] & 0xfe) | 0x02); /* unicast, locally administered */
}

/*
 * Adds device arguments for the queue count, for LRO, and for the MAC address so that a replugged
 * device keeps it.
 */
static int complete_args(struct rp_port *p)
{
	char text[32];
	int rc = 0;

	choose_mac(p);
	if (p->driver.mac_devarg) {
		const char *given = port_device_arg(&p->nic.device, "mac");

		snprintf(text, sizeof(text), "%02x:%02x:%02x:%02x:%02x:%02x", p->mac[0], p->mac[1],
			p->mac[2], p->mac[3], p->mac[4], p->mac[5]);
		if (!given)
			rc = port_device_set(&p->nic.device, "mac", text, false);
		else
			port_mac_parse(given, p->mac);
	}
	/* This argument decides whether a vhost device offers TSO to its peer. */
	if (rc == 0 && p->driver.vhost)
		rc = port_device_set(&p->nic.device, "tso", port_wants_lro(p) ? "1" : "0", true);
	if (rc == 0 && p->driver.queues_devarg[0] != '\0') {
		snprintf(text, sizeof(text), "%u",
			RP_MIN((uint32_t)p->config.queues, p->driver.queues_max));
		rc = port_device_set(&p->nic.device, p->driver.queues_devarg, text, false);
	}
	return rc;
}

/* Lowers `limit` to `other`. A value of 0 means no limit. */
static void restrict_to(uint32_t *limit, uint32_t other)
{
	if (other != 0 && (*limit == 0 || other < *limit))
		*limit = other;
}

/*
 * Probes a NIC to learn its driver and its NUMA node, and loads the driver's file into `driver`.
 * If that file adds device arguments, the NIC is detached, so that the next probe passes them.
 */
static int identify(struct rp_port *p, struct port_nic *nic, const char *driver_config,
	struct port_driver *driver, char *error, size_t error_size)
{
	unsigned arg_count = nic->device.arg_count;
	struct rte_eth_dev_info info;
	int rc = port_nic_attach(nic, error, error_size);

	if (rc < 0)
		return rc;
	rc = rte_eth_dev_info_get(nic->ethdev_id, &info);
	if (rc < 0)
		return port_nic_fail(nic, rc, port_log_mark(), "read the device's capabilities",
			error, error_size);
	rc = port_driver_load(driver, info.driver_name, driver_config, error, error_size);
	if (rc == 0)
		rc = add_driver_args(&nic->device, driver, error, error_size);
	if (rc == 0)
		rc = check_mtu(&p->config, &nic->device, driver, error, error_size);
	if (p->socket_id < 0)
		p->socket_id = rte_eth_dev_socket_id(nic->ethdev_id);
	if (p->config.flow_isolation == RP_PORT_CHOICE_AUTO && driver->bifurcated)
		p->flow_isolation |= port_is_shared_with_kernel(nic);
	if (nic->device.arg_count != arg_count && nic->device.bus != PORT_BUS_MAC)
		port_nic_detach(nic);
	return rc;
}

/* Identifies a bond's members, and restricts the bond to what all of their files allow. */
static int identify_members(
	struct rp_port *p, const struct rp_port_config *c, char *error, size_t error_size)
{
	for (unsigned i = 0; i < c->member_count; i++) {
		struct port_nic *member = &p->members[p->member_count++];
		struct port_driver d;
		int rc = port_device_parse(c->members[i], &member->device, error, error_size);

		if (rc == 0)
			rc = identify(p, member, NULL, &d, error, error_size);
		if (rc < 0)
			return rc;
		if (d.isolated || p->flow_isolation)
			return port_fail(error, error_size, -EINVAL,
				"device %s cannot be a member of a bond because it %s; use a dedicated NIC",
				member->device.name,
				d.isolated ? "connects two processes" : "is used by the kernel");
		restrict_to(&p->driver.queues_max, d.queues_max);
		restrict_to(&p->driver.frame_segments_max, d.chains ? d.frame_segments_max : 1);
		p->driver.checksum_hw &= d.checksum_hw;
		p->driver.external_by_va |= d.external_by_va;
		p->driver.scatter &= d.scatter;
		p->driver.queues_power_of_two |= d.queues_power_of_two;
	}
	return 0;
}

/* Creates a pool on the NIC's NUMA node, or on another node if that one has no memory left. */
static struct rte_mempool *create_pool(const struct rp_port *p, const char *name, uint32_t count,
	uint16_t data_room, uint16_t priv_size, char *error, size_t error_size)
{
	struct rte_mempool *pool =
		rp_pool_create(name, count, data_room, priv_size, p->socket_id, error, error_size);

	if (pool || p->socket_id < 0)
		return pool;
	pool = rp_pool_create(name, count, data_room, priv_size, SOCKET_ID_ANY, error, error_size);
	if (pool)
		RP_LOG(RP_LOG_PORT, RP_LOG_WARNING,
			"%s: NUMA node %d has no memory for pool %s, so the NIC will use slower remote "
			"memory; reserve more hugepages on that node",
			p->nic.device.name, p->socket_id, name);
	return pool;
}

static int create_queue(
	struct rp_port *p, struct rp_port_queue *q, uint16_t index, char *error, size_t error_size)
{
	const struct rp_port_config *c = &p->config;
	uint32_t mbufs = rx_mbufs_of(c, p->rx_descriptors);
	uint32_t held_max = RP_MIN((uint32_t)RP_PORT_IMPAIR_HELD_MAX, mbufs / 2);
	char name[RTE_MEMPOOL_NAMESIZE];

	q->port = p;
	q->index = index;
	q->burst_max = RP_PORT_BURST_MAX;
	snprintf(name, sizeof(name), "port%u_rx%u", p->serial, index);
	q->pool =
		create_pool(p, name, mbufs, data_room_of(c), c->mbuf_priv_size, error, error_size);
	if (!q->pool)
		return -errno;
	if (port_impair_init(&q->rx_impair, &c->impair_rx, c->impair_seed + 2u * index, held_max) <
			0 ||
		port_impair_init(&q->tx_impair, &c->impair_tx, c->impair_seed + 2u * index + 1,
			held_max) < 0)
		return port_fail(error, error_size, -ENOMEM, "out of memory");
	return 0;
}

static int create_queues(struct rp_port *p, char *error, size_t error_size)
{
	size_t bytes;

	p->queue_count = (uint16_t)RP_MIN((uint32_t)p->config.queues, p->driver.queues_max);
	p->queues_made = p->queue_count;
	bytes = p->queue_count * sizeof(*p->queues);
	p->queues = aligned_alloc(RP_CACHE_LINE, bytes);
	if (!p->queues)
		return port_fail(error, error_size, -ENOMEM, "out of memory");
	memset(p->queues, 0, bytes);
	for (uint16_t i = 0; i < p->queue_count; i++)
		p->queues[i].epoll_fd = -1;
	for (uint16_t i = 0; i < p->queue_count; i++) {
		int rc = create_queue(p, &p->queues[i], i, error, error_size);

		if (rc < 0)
			return rc;
	}
	if (may_segment(&p->config, &p->driver)) {
		char name[RTE_MEMPOOL_NAMESIZE];

		snprintf(name, sizeof(name), "port%u_gso", p->serial);
		p->gso_pool = create_pool(p, name,
			gso_mbufs_of(p->queue_count, p->tx_descriptors, p->driver.chains),
			gso_data_room(&p->config, &p->driver), 0, error, error_size);
		if (!p->gso_pool)
			return -errno;
	}
	if (!p->driver.chains) {
		char name[RTE_MEMPOOL_NAMESIZE];

		snprintf(name, sizeof(name), "port%u_linear", p->serial);
		p->linear_pool =
			create_pool(p, name, linear_mbufs_of(p->queue_count, p->tx_descriptors),
				data_room_of(&p->config), 0, error, error_size);
		if (!p->linear_pool)
			return -errno;
	}
	return 0;
}

static struct rp_port *allocate(const struct rp_port_config *c)
{
	struct rp_port *p = aligned_alloc(
		RP_CACHE_LINE, (sizeof(*p) + RP_CACHE_LINE - 1) & ~(size_t)(RP_CACHE_LINE - 1));

	if (!p)
		return NULL;
	memset(p, 0, sizeof(*p));
	pthread_mutex_init(&p->helper.lock, NULL);
	pthread_cond_init(&p->helper.commanded, NULL);
	p->config = *c;
	p->config.device = p->config.driver_config = NULL;
	p->config.members = NULL;
	p->config.rss_key = NULL;
	p->has_rss_key = c->rss_key != NULL;
	if (c->rss_key)
		memcpy(p->rss_key, c->rss_key, sizeof(p->rss_key));
	p->serial = serial_next++;
	p->mtu = mtu_of(c);
	p->socket_id = p->primary_member = p->kernel_socket = -1;
	p->flow_isolation = c->flow_isolation == RP_PORT_CHOICE_ON;
	return p;
}

static int claim_socket(struct rp_port *p, char *error, size_t error_size)
{
	const char *path = bound_socket_of(&p->nic.device, &p->driver);

	return path ? port_socket_claim(&p->socket, path, error, error_size) : 0;
}

static int set_up(struct rp_port *p, char *error, size_t error_size)
{
	const struct rp_port_config *c = &p->config;
	int rc;

	if (complete_args(p) < 0)
		return port_fail(error, error_size, -EINVAL, "device %s: too many arguments",
			p->nic.device.name);
	p->redials = p->driver.redial != PORT_REDIAL_NONE &&
		     (p->driver.redial_when[0] == '\0' ||
			     port_device_is(&p->nic.device, p->driver.redial_when));
	/* Until the device is attached, assume only the capabilities in the driver file. */
	p->flags = port_flags_without_peer(p);
	p->rx_descriptors = (uint16_t)rx_descriptors_of(c, &p->nic.device, &p->driver);
	p->tx_descriptors =
		(uint16_t)(c->tx_descriptors > 0 ? c->tx_descriptors : p->driver.rings_tx);
	rc = create_queues(p, error, error_size);
	if (rc == 0)
		rc = claim_socket(p, error, error_size);
	port_log_quiet(p->redials);
	if (rc == 0)
		rc = port_plug(p, error, error_size);
	port_log_quiet(false);
	if (rc < 0 && p->redials && rc != -ENOTSUP && rc != -EINVAL && rc != -ENOMEM) {
		/* An absent peer is not an error; rp_port_supervise() keeps dialing. */
		RP_LOG(RP_LOG_PORT, RP_LOG_INFO, "%s: waiting for the peer process: %s",
			p->nic.device.name, error ? error : "");
		if (error)
			error[0] = '\0';
		rc = 0;
	}
	return rc;
}

static void finish_creation(struct rp_port *p)
{
	port_update_link(p);
	p->created = true;
	/*
	 * The stack announces its addresses when it starts, so the first link up is not an event.
	 */
	for (uint16_t i = 0; i < p->queue_count; i++)
		rp_port_link_event(&p->queues[i]);
}

static struct rp_port *try_create(const struct rp_port_config *c, char *error, size_t error_size)
{
	struct rp_port *p;
	int rc = rp_port_check(c, error, error_size);

	if (rc < 0) {
		errno = -rc;
		return NULL;
	}
	p = allocate(c);
	if (!p) {
		port_fail(error, error_size, 0, "out of memory");
		errno = ENOMEM;
		return NULL;
	}
	rc = read_config(c, &p->nic.device, &p->driver, error, error_size);
	if (rc == 0 && p->nic.device.bus != PORT_BUS_VDEV)
		rc = identify(p, &p->nic, c->driver_config, &p->driver, error, error_size);
	if (rc == 0)
		rc = identify_members(p, c, error, error_size);
	if (rc == 0)
		rc = set_up(p, error, error_size);
	if (rc < 0) {
		rp_port_destroy(p);
		errno = -rc;
		return NULL;
	}
	finish_creation(p);
	return p;
}

/*
 * The kernel frees the queue of an AF_XDP socket some time after the socket's process has ended.
 * Each attempt has new pools, because the driver leaks mbufs when it fails.
 */
struct rp_port *rp_port_create(const struct rp_port_config *c, char *error, size_t error_size)
{
	struct rp_port *p = try_create(c, error, error_size);

	for (unsigned ms = BUSY_PAUSE_FIRST_MS; !p && errno == EAGAIN && ms <= BUSY_PAUSE_LAST_MS;
		ms *= 2) {
		RP_LOG(RP_LOG_PORT, RP_LOG_WARNING, "%s: the device is busy; trying again in %u ms",
			c->device, ms);
		usleep(ms * 1000);
		p = try_create(c, error, error_size);
	}
	return p;
}

static void free_ring(struct rte_ring *ring)
{
	void *frame;

	while (ring && rte_ring_dequeue(ring, &frame) == 0)
		rte_pktmbuf_free(frame);
	rte_ring_free(ring);
}

static void free_pool(const struct rp_port *p, struct rte_mempool *pool)
{
	if (pool && !rte_mempool_full(pool) && !p->driver.keeps_mbufs)
		RP_LOG(RP_LOG_PORT, RP_LOG_WARNING,
			"%s: %u mbufs of pool %s were still in use at close", p->nic.device.name,
			rte_mempool_in_use_count(pool), pool->name);
	rte_mempool_free(pool);
}

void rp_port_destroy(struct rp_port *p)
{
	if (!p)
		return;
	if (!port_helper_close(p)) {
		port_socket_release(&p->socket);
		return;
	}
	for (uint16_t i = 0; p->queues && i < p->queues_made; i++) {
		struct rp_port_queue *q = &p->queues[i];

		port_drop_pending(q);
		port_impair_fini(&q->rx_impair);
		port_impair_fini(&q->tx_impair);
		if (q->epoll_fd >= 0)
			close(q->epoll_fd);
	}
	for (uint16_t i = 0; p->rings && i < p->queues_made; i++)
		free_ring(p->rings[i]);
	free_ring(p->kernel_frames);
	for (uint16_t i = 0; p->queues && i < p->queues_made; i++)
		free_pool(p, p->queues[i].pool);
	free_pool(p, p->linear_pool);
	free_pool(p, p->gso_pool);
	port_socket_release(&p->socket);
	free(p->rings);
	free(p->queues);
	free(p);
}

static int create_rings(struct rp_port *p, char *error, size_t error_size)
{
	p->rings = calloc(p->queue_count, sizeof(struct rte_ring *));
	if (!p->rings)
		return port_fail(error, error_size, -ENOMEM, "out of memory");
	for (uint16_t i = 0; i < p->queue_count; i++) {
		char name[RTE_RING_NAMESIZE];

		snprintf(name, sizeof(name), "port%u_ring%u", p->serial, i);
		p->rings[i] = rte_ring_create(
			name, PAIR_RING_COUNT, SOCKET_ID_ANY, RING_F_SP_ENQ | RING_F_SC_DEQ);
		if (!p->rings[i])
			return port_fail(error, error_size, -ENOMEM,
				"cannot create a ring of %d: %s", PAIR_RING_COUNT,
				rte_strerror(rte_errno));
	}
	return 0;
}

static int join(struct rp_port *p, struct rp_port *peer, char *error, size_t error_size)
{
	char name[32];
	int id, rc;

	snprintf(name, sizeof(name), "pair%u", p->serial);
	id = rte_eth_from_rings(name, p->rings, p->queue_count, peer->rings, p->queue_count, 0);
	if (id < 0)
		return port_fail(error, error_size, -EIO, "cannot create ring device %s: %s", name,
			rte_strerror(rte_errno));
	if (rte_eth_dev_get_name_by_port((uint16_t)id, p->nic.device.name) < 0)
		return port_fail(error, error_size, -EIO, "ring device %s has no name", name);
	rc = port_plug(p, error, error_size);
	if (rc == 0)
		finish_creation(p);
	return rc;
}

int rp_port_create_pair(const struct rp_port_config *config, struct rp_port *ports[2], char *error,
	size_t error_size)
{
	struct rp_port_config c = *config;
	int rc = 0;

	c.device = "net_ring0";
	ports[0] = ports[1] = NULL;
	for (unsigned i = 0; rc == 0 && i < 2; i++) {
		struct rp_port *p = ports[i] = allocate(&c);

		if (!p) {
			rc = port_fail(error, error_size, -ENOMEM, "out of memory");
			break;
		}
		rc = read_config(&c, &p->nic.device, &p->driver, error, error_size);
		if (rc < 0)
			break;
		choose_mac(p);
		p->config.impair_seed += 1000u * i;
		p->rx_descriptors = p->tx_descriptors = PAIR_RING_COUNT;
		rc = create_queues(p, error, error_size);
		if (rc == 0)
			rc = create_rings(p, error, error_size);
	}
	if (rc == 0)
		rc = join(ports[0], ports[1], error, error_size);
	if (rc == 0)
		rc = join(ports[1], ports[0], error, error_size);
	if (rc < 0) {
		rp_port_destroy(ports[0]);
		rp_port_destroy(ports[1]);
		ports[0] = ports[1] = NULL;
	}
	return rc;
}
