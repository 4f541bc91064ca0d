ringpost-qualify-nic(1)

# NAME

ringpost-qualify-nic - check and measure the NICs of two hosts, and write a report

# SYNOPSIS

*ringpost-qualify-nic* *--listen* _ADDRESS_ *--device* _NIC_ *--ipv4* _ADDRESS/LENGTH_ [_OPTION_]...

*ringpost-qualify-nic* *--connect* _ADDRESS_ *--device* _NIC_ *--ipv4* _ADDRESS/LENGTH_ [_OPTION_]...

# DESCRIPTION

Run the tool as root on two hosts, with *--listen* on one and *--connect* on the
other. Both options take the kernel's address of the listening host. The tool
starts its own *ringpostd* and *ringperf* on the NICs, so stop the service first.

The tool checks the checksum and segmentation offloads, jumbo frames, a VLAN, RSS
and the recovery from a reset. The tool then measures a queue, the line rate of
several shards, the latency of jobs under load, TCP and frames. Both hosts write
the same report, which contains no addresses, host names or paths.

The tool verifies the payload under packet loss with each offload, and prints the
port settings with which each NIC passed.

*--help* lists the options, and /usr/share/doc/ringpost/how-to/nics.md
explains each check.

# EXIT STATUS

The status is 0 if no check failed, 1 if a check failed, and 2 if the checks could
not run.

# SEE ALSO

*ringperf*(1), *ringpost-bind-nic*(8), *ringpost-check-host*(8)
