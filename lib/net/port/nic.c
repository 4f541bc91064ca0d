/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Attaches one DPDK device to a port and detaches it again: the port's own device, or a member of
 * a bond. While a device is attached, this file collects its reset and removal events.
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <rte_bus.h>
#include <rte_bus_vdev.h>
#include <rte_dev.h>
#include <rte_devargs.h>
#include <rte_ethdev.h>

#include "port_priv.h"

#define UNREGISTER_PAUSE_US 1000

static const enum rte_eth_event_type watched_events[] = {
	RTE_ETH_EVENT_INTR_RESET,
	RTE_ETH_EVENT_INTR_RMV,
	RTE_ETH_EVENT_RECOVERY_FAILED,
};

/*
 * The devices that ports have attached, by ethdev id. DPDK's ownership API would do the same, but
 * it hides a device from telemetry's /ethdev/list.
 */
static struct rte_device *in_use[RTE_MAX_ETHPORTS];

static pthread_mutex_t hotplug_lock = PTHREAD_RECURSIVE_MUTEX_INITIALIZER_NP;

void port_hotplug_lock(void)
{
	pthread_mutex_lock(&hotplug_lock);
}

void port_hotplug_unlock(void)
{
	pthread_mutex_unlock(&hotplug_lock);
}

/* Runs on EAL's interrupt thread, where a device must not be closed or reset. */
static int on_ethdev_event(uint16_t id, enum rte_eth_event_type type, void *arg, void *ret)
{
	struct port_nic *nic = arg;

	atomic_fetch_or(&nic->events,
		type == RTE_ETH_EVENT_INTR_RESET ? PORT_EVENT_RESET : PORT_EVENT_REMOVED);
	return 0;
}

/* VFIO sends this request when the kernel wants the device back: an unbind or a hot unplug. */
static void on_device_event(const char *name, enum rte_dev_event_type type, void *arg)
{
	struct port_nic *nic = arg;

	if (type == RTE_DEV_EVENT_REMOVE)
		atomic_fetch_or(&nic->events, PORT_EVENT_REMOVED);
}

static struct rte_device *device_of(uint16_t ethdev_id)
{
	struct rte_eth_dev_info info;

	/* The driver of an attached device may be serving another thread, or may have failed. */
	if (in_use[ethdev_id])
		return in_use[ethdev_id];
	return rte_eth_dev_info_get(ethdev_id, &info) == 0 ? info.device : NULL;
}

static bool is_pci(const struct rte_device *device)
{
	return device && strcmp(rte_bus_name(rte_dev_bus(device)), "pci") == 0;
}

/*
 * Returns true if a port uses any ethdev of the device. mlx4 and mana have one for each NIC port.
 */
static bool is_device_in_use(const struct rte_device *device)
{
	for (unsigned id = 0; id < RTE_MAX_ETHPORTS; id++)
		if (in_use[id] == device)
			return true;
	return false;
}

static bool needs_close_before_removal(const struct rte_device *device)
{
	uint16_t id;

	/* A NIC must end its DMA, and a bond must give up its members. */
	if (is_pci(device) || strcmp(rte_driver_name(rte_dev_driver(device)), "net_bonding") == 0)
		return true;
	/* A virtual driver closes only the ethdev that has the device's name. */
	return rte_eth_dev_get_port_by_name(rte_dev_name(device), &id) != 0;
}

/* Removes a device with all of its ethdevs, unless a port still uses one of them. */
static void remove_device(struct rte_device *device)
{
	uint16_t id;

	if (!device || is_device_in_use(device))
		return;
	if (needs_close_before_removal(device)) {
		RTE_ETH_FOREACH_DEV_OF (id, device)
			rte_eth_dev_close(id);
	}
	/* Since DPDK 26.07, rte_dev_remove() leaves a virtual device on its bus. */
	if (strcmp(rte_bus_name(rte_dev_bus(device)), "vdev") == 0)
		rte_vdev_uninit(rte_dev_name(device));
	else
		rte_dev_remove(device);
}

static bool has_mac(uint16_t ethdev_id, const uint8_t *bytes)
{
	struct rte_ether_addr mac;

	return rte_eth_macaddr_get(ethdev_id, &mac) == 0 &&
	       memcmp(mac.addr_bytes, bytes, sizeof(mac.addr_bytes)) == 0;
}

/*
 * Returns true for the PCI function that accelerates a Hyper-V NIC. Both have the same MAC address,
 * and the netvsc driver takes the function over when the host offers it.
 */
static bool accelerates_netvsc(uint16_t ethdev_id)
{
	struct rte_eth_dev_info info;
	struct rte_ether_addr mac;
	uint16_t id;

	RTE_ETH_FOREACH_DEV (id)
		if (id != ethdev_id && rte_eth_dev_info_get(id, &info) == 0 &&
			strcmp(info.driver_name, "net_netvsc") == 0 &&
			rte_eth_macaddr_get(id, &mac) == 0 && has_mac(ethdev_id, mac.addr_bytes))
			return true;
	return false;
}

/*
 * Finds the ethdev with the NIC's MAC address. A PCI device is named by its PCI address from then
 * on.
 */
static int find_by_mac(struct port_nic *nic, char *error, size_t error_size)
{
	uint16_t id;

	RTE_ETH_FOREACH_DEV (id) {
		const struct rte_device *device = device_of(id);

		if (in_use[id] || !has_mac(id, nic->device.mac) || accelerates_netvsc(id))
			continue;
		nic->ethdev_id = id;
		if (is_pci(device)) {
			nic->device.bus = PORT_BUS_PCI;
			snprintf(nic->device.name, sizeof(nic->device.name), "%s",
				rte_dev_name(device));
		}
		return 0;
	}
	return port_fail(error, error_size, -ENODEV,
		"no free NIC has the MAC address %s; bind the NIC with ringpost-bind-nic, or name it "
		"by its PCI address to see why it cannot be used",
		nic->device.name);
}

/*
 * Finds the ethdev that belongs to the NIC's device. The ethdev's name is of no use, because mana,
 * mlx4, idpf and a bonded mlx5 choose their own names. Among several ethdevs, the MAC address by
 * which the NIC was configured decides, and otherwise the first ethdev is used.
 */
static bool find_ethdev(struct port_nic *nic)
{
	static const uint8_t no_mac[sizeof(nic->device.mac)];
	bool by_mac = memcmp(nic->device.mac, no_mac, sizeof(no_mac)) != 0;
	unsigned count = 0;
	uint16_t id;

	RTE_ETH_FOREACH_DEV (id) {
		const struct rte_device *device = device_of(id);

		if (!device || strcmp(rte_dev_name(device), nic->device.name) != 0)
			continue;
		nic->ethdev_id = id;
		if (!by_mac || has_mac(id, nic->device.mac))
			return true;
		count++;
	}
	/* A replacement NIC has another MAC address. */
	return count == 1;
}

static bool was_probed_with(const struct rte_device *device, const char *args)
{
	const struct rte_devargs *devargs = device ? rte_dev_devargs(device) : NULL;

	return strcmp(devargs && devargs->args ? devargs->args : "", args) == 0;
}

/* Finds or creates the ethdev of a PCI or virtual device. EAL probes PCI devices when it starts. */
static int probe(struct port_nic *nic, char *error, size_t error_size)
{
	const char *name = nic->device.name;
	bool pci = nic->device.bus == PORT_BUS_PCI;
	char args[PORT_ARGS_TEXT_SIZE];
	uint64_t mark;
	int rc;

	if (port_device_format_args(&nic->device, args, sizeof(args)) < 0)
		return port_fail(
			error, error_size, -EINVAL, "device %s: its arguments are too long", name);
	if (find_ethdev(nic)) {
		struct rte_device *device = device_of(nic->ethdev_id);

		if (in_use[nic->ethdev_id])
			return port_fail(error, error_size, -EEXIST, "device %s is used twice; %s",
				name,
				pci ? "give each port and each bond member its own NIC"
				    : "number the devices (net_memif0, net_memif1)");
		if (!pci || was_probed_with(device, args) || is_device_in_use(device))
			return 0;
		remove_device(device);
	}
	rc = pci ? port_pci_check_bound(name, error, error_size) : 0;
	if (rc < 0)
		return rc;
	mark = port_log_mark();
	/*
	 * In DPDK 24.11, hotplug refuses a device string of more than 127 bytes, which a socket
	 * path easily causes. The vdev bus has no such limit. It returns 1 if no driver matches the
	 * name.
	 */
	rc = pci ? rte_eal_hotplug_add("pci", name, args) : rte_vdev_init(name, args);
	if (rc > 0)
		rc = -ENOTSUP;
	if (rc == 0 && !find_ethdev(nic))
		return port_fail(error, error_size, -ENODEV,
			"device %s: the driver created no matching Ethernet port; check the device's "
			"arguments, and for a NIC in a kernel bond, name the first PCI function",
			name);
	return rc < 0 ? port_nic_fail(nic, rc, mark, "add the device", error, error_size) : 0;
}

int port_nic_fail(const struct port_nic *nic, int rc, uint64_t mark, const char *action,
	char *error, size_t error_size)
{
	char reason[RP_PORT_ERROR_SIZE / 2];

	if (rc >= 0)
		rc = -EIO;
	port_log_since(mark, reason, sizeof(reason));
	/* ice does not name the file that it lacks, and a failed probe selects no driver file. */
	if (strstr(reason, "ice_load_pkg") || strstr(reason, "DDP package"))
		return port_fail(error, error_size, rc,
			"port %s: cannot load the NIC's firmware (%s); install "
			"/lib/firmware/intel/ice/ddp/ice.pkg, without compression",
			nic->device.name, reason);
	return port_fail(error, error_size, rc, "port %s: cannot %s: %s%s%s%s", nic->device.name,
		action, strerror(-rc), *reason ? " (" : "", reason, *reason ? ")" : "");
}

int port_nic_attach(struct port_nic *nic, char *error, size_t error_size)
{
	int rc = 0;

	if (nic->attached)
		return 0;
	if (nic->device.bus == PORT_BUS_MAC)
		rc = find_by_mac(nic, error, error_size);
	if (rc == 0 && nic->device.bus != PORT_BUS_MAC)
		rc = probe(nic, error, error_size);
	if (rc < 0)
		return rc;
	in_use[nic->ethdev_id] = device_of(nic->ethdev_id);
	atomic_store(&nic->events, 0);
	nic->stats = (struct rte_eth_stats){0};
	nic->crc_errors = 0;
	port_kernel_interface_find_sockets(nic);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(watched_events); i++)
		rte_eth_dev_callback_register(
			nic->ethdev_id, watched_events[i], on_ethdev_event, nic);
	if (nic->device.bus == PORT_BUS_PCI)
		rte_dev_event_callback_register(nic->device.name, on_device_event, nic);
	nic->attached = true;
	return 0;
}

void port_nic_detach(struct port_nic *nic)
{
	struct rte_device *device;

	if (!nic->attached)
		return;
	/* DPDK returns -EAGAIN while the callback runs. */
	for (unsigned i = 0; i < RP_ARRAY_SIZE(watched_events); i++)
		while (rte_eth_dev_callback_unregister(
			       nic->ethdev_id, watched_events[i], on_ethdev_event, nic) == -EAGAIN)
			usleep(UNREGISTER_PAUSE_US);
	while (nic->device.bus == PORT_BUS_PCI &&
		rte_dev_event_callback_unregister(nic->device.name, on_device_event, nic) ==
			-EAGAIN)
		usleep(UNREGISTER_PAUSE_US);
	device = in_use[nic->ethdev_id];
	in_use[nic->ethdev_id] = NULL;
	nic->attached = false;
	remove_device(device);
}

void rp_port_release_unused(void)
{
	uint16_t id;

	RTE_ETH_FOREACH_DEV (id)
		if (!in_use[id] && is_pci(device_of(id)) && !accelerates_netvsc(id))
			remove_device(device_of(id));
}
