ringpost-check-host(8)

# NAME

ringpost-check-host - check that a host can run ringpostd

# SYNOPSIS

*ringpost-check-host* [*--config* _FILE_] [*--ringpostd* _PATH_] [*--direct*] [*--* _FLAG_...]

# DESCRIPTION

*ringpost-check-host* asks *ringpostd --dry-run* what a configuration needs, and
compares the host with that. It prints one line for each check, and a remedy
after each warning and error. It changes nothing and does not need root.

*hugepages*
	Each NUMA node has as many free hugepages as the node will take there.

*IOMMU*
	Each NIC is in an IOMMU group that no kernel driver uses.

*binding*
	Each NIC is bound to vfio-pci. An NVIDIA (Mellanox) NIC is bound to its
	kernel driver.

*access*
	The daemon's user can open each NIC's VFIO group.

*memlock*
	The daemon may lock all the memory that the NICs use for DMA.

*cores*
	The configured CPUs are usable and on the NIC's NUMA node. Each polling
	shard has an isolated physical core to itself.

*governor*
	The CPUs of polling shards use the frequency governor _performance_.

*clock*
	The kernel's clock source supports the vDSO, so that the shards read the
	time without a system call.

# OPTIONS

*--config* _FILE_
	The node's configuration. The default is _/etc/ringpost/ringpost.yml_ if
	that file exists, and otherwise the default of *ringpostd*.

*--ringpostd* _PATH_
	The daemon that computes the need. The default is the one that was
	installed or built together with this tool.

*--direct*
	Check the user and the memlock limit of the calling shell. Without this
	option, those of _ringpost.service_ are checked if that unit is installed.

*--* _FLAG_...
	Further flags for *ringpostd*.

# EXIT STATUS

The status is 0 if there are at most warnings, and 1 if there is an error. It is
2 if the host could not be checked, for example because the configuration is
invalid.

# SEE ALSO

*ringpostd*(8), *ringpost-bind-nic*(8)
