# SPDX-License-Identifier: Apache-2.0
ip_frames = static_library('ip_frames', 'frames.c', dependencies: [dep_ip, dep_cmocka])
foreach t : ['addr', 'csum', 'icmp', 'ip', 'ip6', 'nd', 'neigh', 'place']
	test('unit/net/ip/' + t,
		executable('net_' + t + '_test', t + '_test.c', link_with: ip_frames,
			dependencies: [dep_util, dep_ip, dep_dpdk, dep_cmocka]), kwargs: unit_test)
endforeach
