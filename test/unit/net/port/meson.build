# SPDX-License-Identifier: Apache-2.0
foreach t : ['device', 'driver', 'nic', 'offload', 'quiesce', 'port', 'tap']
	test('unit/net/port/' + t,
		executable('port_' + t + '_test', t + '_test.c',
			c_args: '-DDRIVERS_FOLDER="@0@"'.format(meson.project_source_root() / 'drivers-config'),
			dependencies: [dep_util, dep_port, dep_cmocka, cc.find_library('rte_gso', dirs: dpdk_libdir)]), kwargs: unit_test)
endforeach
