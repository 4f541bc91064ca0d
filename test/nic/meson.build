# SPDX-License-Identifier: Apache-2.0

# Each test boots a QEMU guest. Suite `nic` is part of tools/check --full, and suite `long` of --long.
nic_tests = {
	'virtio': ['device.py', 'virtio-net-pci', 'nic'],
	'e1000': ['device.py', 'e1000', 'long'],
	'e1000e': ['device.py', 'e1000e', 'long'],
	'vmxnet3': ['device.py', 'vmxnet3', 'long'],
	'qualify': ['qualify.py', 'virtio-net-pci', 'long'],
	'bond/active-backup': ['bond.py', 'active-backup', 'long'],
	'bond/lacp': ['bond.py', 'lacp', 'long'],
	'faults/virtio': ['faults.py', 'virtio-net-pci', 'long'],
	'faults/vmxnet3': ['faults.py', 'vmxnet3', 'long'],
}
foreach name, t : nic_tests
	test('nic/' + name, find_program(t[0]), args: [meson.project_build_root() / 'app', t[1]],
		depends: [ringpostd, ringpostctl, ringperf], suite: t[2], is_parallel: t[2] == 'long', timeout: 1800)
endforeach
test('nic/host', find_program('host.py'), args: meson.project_build_root() / 'app',
	depends: [ringpostd], suite: 'long', timeout: 1800)
