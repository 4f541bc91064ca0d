/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Checks what the kernel knows about a PCI device before DPDK probes it. DPDK reports the same
 * error for a wrong address, an unbound device, a busy device and a low memlock limit, and each of
 * them has a different remedy.
 */
#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <linux/capability.h>
#include <linux/vfio.h>

#include <rte_version.h>

#include <base/util/host.h>
#include <net/port/pci.h>

#include "port_priv.h"

#define PCI_DEVICES "/sys/bus/pci/devices"
#define DMA_ENTRY_LIMIT "/sys/module/vfio_iommu_type1/parameters/dma_entry_limit"
#define PCI_CLASS_NETWORK 0x02
#define NAME_SIZE 64

/* Reads the last component of a symbolic link in the device's sysfs folder, or an empty string. */
static void read_link_name(const char *address, const char *link, char name[NAME_SIZE])
{
	char path[PATH_MAX], target[PATH_MAX];
	ssize_t length;

	snprintf(path, sizeof(path), PCI_DEVICES "/%s/%s", address, link);
	length = readlink(path, target, sizeof(target) - 1);
	target[length > 0 ? length : 0] = '\0';
	snprintf(name, NAME_SIZE, "%.*s", NAME_SIZE - 1, basename(target));
}

/* Returns the device's PCI base class, or -1 if the device does not exist. */
static int read_class(const char *address)
{
	char path[PATH_MAX];
	unsigned class_code;
	FILE *f;
	int fields;

	snprintf(path, sizeof(path), PCI_DEVICES "/%s/class", address);
	f = fopen(path, "re");
	if (!f)
		return -1;
	fields = fscanf(f, "%x", &class_code);
	fclose(f);
	return fields == 1 ? (int)(class_code >> 16) : -1;
}

/* DPDK works through the userspace I/O drivers, and beside the bifurcated kernel drivers. */
static bool dpdk_can_use(const char *kernel_driver)
{
	static const char *const usable[] = {
		"vfio-pci", "uio_pci_generic", "igb_uio", "mlx5_core", "mlx4_core", "mana"};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(usable); i++)
		if (strcmp(kernel_driver, usable[i]) == 0)
			return true;
	return false;
}

int port_pci_check_bound(const char *address, char *error, size_t error_size)
{
	int base_class = read_class(address);
	char driver[NAME_SIZE];

	if (base_class < 0)
		return port_fail(error, error_size, -ENODEV,
			"this host has no PCI device %s; lspci -D lists the addresses", address);
	if (base_class != PCI_CLASS_NETWORK)
		return port_fail(error, error_size, -ENODEV,
			"PCI device %s is not a network device; lspci -D lists the addresses",
			address);
	read_link_name(address, "driver", driver);
	if (dpdk_can_use(driver))
		return 0;
	return port_fail(error, error_size, -ENODEV,
		"PCI device %s is bound to %s%s; bind it to vfio-pci with: ringpost-bind-nic %s",
		address, *driver ? "the kernel driver " : "no driver", driver, address);
}

/* Returns the id of a process that has the file open, or 0 if this user can see none. */
static long find_holder(const char *path)
{
	char target[PATH_MAX];
	glob_t descriptors;
	long pid = 0;

	if (glob("/proc/[0-9]*/fd/*", GLOB_NOSORT, NULL, &descriptors) != 0)
		return 0;
	for (size_t i = 0; i < descriptors.gl_pathc && pid == 0; i++) {
		ssize_t length = readlink(descriptors.gl_pathv[i], target, sizeof(target));

		if (length == (ssize_t)strlen(path) && memcmp(target, path, (size_t)length) == 0)
			pid = strtol(descriptors.gl_pathv[i] + strlen("/proc/"), NULL, 10);
	}
	globfree(&descriptors);
	return pid;
}

static int fail_to_open(
	const char *address, const char *path, int code, char *error, size_t error_size)
{
	char holder[48] = "another process";
	long pid;

	if (code != EBUSY)
		return port_fail(error, error_size, -code,
			"cannot open %s for PCI device %s: %s; give user %u read and write access "
			"to that file",
			path, address, strerror(code), (unsigned)geteuid());
	pid = find_holder(path);
	if (pid != 0)
		snprintf(holder, sizeof(holder), "process %ld", pid);
	return port_fail(error, error_size, -EBUSY,
		"PCI device %s is in use: %s has its IOMMU group %s open; stop that process, or "
		"choose a device in another group",
		address, holder, path);
}

/* VFIO pins all of DPDK's memory, which counts against RLIMIT_MEMLOCK without CAP_IPC_LOCK. */
static int check_memlock(const char *address, uint64_t bytes, char *error, size_t error_size)
{
	struct __user_cap_header_struct header = {.version = _LINUX_CAPABILITY_VERSION_3};
	struct __user_cap_data_struct caps[_LINUX_CAPABILITY_U32S_3] = {0};
	struct rlimit limit;

	if (syscall(SYS_capget, &header, caps) == 0 &&
		caps[CAP_TO_INDEX(CAP_IPC_LOCK)].effective & CAP_TO_MASK(CAP_IPC_LOCK))
		return 0;
	if (getrlimit(RLIMIT_MEMLOCK, &limit) < 0 || limit.rlim_cur >= bytes)
		return 0;
	return port_fail(error, error_size, -ENOMEM,
		"PCI device %s needs %llu MiB of locked memory, but the memlock limit is %llu KiB; "
		"raise the limit (ulimit -l unlimited, or LimitMEMLOCK=infinity in a systemd unit)",
		address, (unsigned long long)(bytes >> 20),
		(unsigned long long)(limit.rlim_cur >> 10));
}

int port_pci_check_access(
	const char *address, uint64_t memory_bytes, char *error, size_t error_size)
{
	struct vfio_group_status status = {.argsz = sizeof(status)};
	char driver[NAME_SIZE], group[NAME_SIZE], path[PATH_MAX];
	bool has_iommu;
	int fd, rc;

	read_link_name(address, "driver", driver);
	if (strcmp(driver, "vfio-pci") != 0)
		return 0;
	read_link_name(address, "iommu_group", group);
	snprintf(path, sizeof(path), "/dev/vfio/noiommu-%s", group);
	has_iommu = access(path, F_OK) != 0;
	if (has_iommu)
		snprintf(path, sizeof(path), "/dev/vfio/%s", group);
	fd = open(path, O_RDWR | O_CLOEXEC);
	if (fd < 0)
		return fail_to_open(address, path, errno, error, error_size);
	rc = ioctl(fd, VFIO_GROUP_GET_STATUS, &status);
	close(fd);
	if (rc == 0 && !(status.flags & VFIO_GROUP_FLAGS_VIABLE))
		return port_fail(error, error_size, -EBUSY,
			"PCI device %s shares IOMMU group %s with a device that a kernel driver "
			"uses; bind every device in /sys/kernel/iommu_groups/%s/devices to vfio-pci",
			address, group, group);
	return has_iommu ? check_memlock(address, memory_bytes, error, error_size) : 0;
}

/* Returns the number of pages that DPDK can map through VFIO. */
static unsigned long long mappable_pages(void)
{
	char text[32];

	/* vfio_type1_dma_map() merges adjacent pages in DPDK 22.11, but maps each page in 24.11. */
	if (strstr(rte_version(), " 22.11."))
		return ULLONG_MAX;
	if (!rp_host_read_line(text, sizeof(text), DMA_ENTRY_LIMIT))
		return ULLONG_MAX;
	return strtoull(text, NULL, 10);
}

int rp_pci_check_ordinary_pages(
	const struct rp_eal_config *config, uint32_t memory_mib, char *error, size_t error_size)
{
	unsigned long long pages = ((uint64_t)memory_mib << 20) / (unsigned)getpagesize();
	unsigned long long limit = mappable_pages();

	if (pages <= limit)
		return 0;
	for (unsigned i = 0; i < config->nic_count; i++) {
		char driver[NAME_SIZE];
		struct port_device d;

		if (port_device_parse(config->nics[i], &d, NULL, 0) < 0 || d.bus != PORT_BUS_PCI)
			continue;
		read_link_name(d.name, "driver", driver);
		if (strcmp(driver, "vfio-pci") == 0)
			return port_fail(error, error_size, -ENOMEM,
				"PCI device %s needs %llu VFIO mappings without hugepages, but the kernel "
				"allows %llu; reserve and use %u MiB of hugepages, or raise %s",
				d.name, pages, limit, memory_mib, DMA_ENTRY_LIMIT);
	}
	return 0;
}
