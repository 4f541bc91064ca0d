# SPDX-License-Identifier: Apache-2.0
foreach t : ['addr', 'csum', 'icmp', 'ip', 'ip6', 'nd', 'neigh', 'place']
	test('unit/net/ip/' + t,
		executable('net_' + t + '_test', t + '_test.c', 'frames.c',
			dependencies: [dep_util, dep_ip, dep_dpdk, dep_cmocka]),
		suite: 'unit', protocol: 'exitcode', timeout: 60)
endforeach
