# SPDX-License-Identifier: Apache-2.0
port_peer = executable('port_peer', 'port_peer.c', dependencies: [dep_util, dep_port])

# The tests stop the peer three times. `meson test --benchmark --suite long` stops it ten times.
foreach kind : ['memif', 'memif-abstract', 'vhost']
	foreach survivor : ['listener', 'dialer']
		foreach signal : ['TERM', 'KILL']
			name = 'integration/port/loss/' + kind + '-' + survivor + '-' + signal
			args = [
				files('peer_loss.py'), '--peer', port_peer,
				'--kind', kind, '--survivor', survivor, '--signal', signal,
			]
			if kind != 'memif-abstract' and signal == 'KILL'
				test(name, find_program('python3'), args: args + ['--times', '3'],
					suite: 'integration', is_parallel: false, timeout: 300)
			endif
			benchmark(name + '-10', find_program('python3'), args: args + ['--times', '10'],
				suite: 'long', timeout: 1800)
		endforeach
	endforeach
endforeach

foreach kind : ['memif', 'vhost']
	test('integration/port/hasty/' + kind, find_program('python3'),
		args: [files('peer_loss.py'), '--peer', port_peer, '--kind', kind, '--hasty', '500'],
		suite: 'integration', is_parallel: false, timeout: 300)
endforeach

foreach kind : ['af_packet', 'af_xdp', 'tap']
	test('integration/port/kernel/' + kind, find_program('python3'),
		args: [files('kernel_devices.py'), '--peer', port_peer, '--kind', kind],
		suite: 'integration', is_parallel: false, timeout: 300)
endforeach

flow_rules = shared_module('flow_rules', 'flow_rules.c', dependencies: dep_dpdk)
test('integration/port/flow_isolation', find_program('flow_isolation.py'),
	args: [meson.project_build_root() / 'app', flow_rules], depends: [ringpostd], suite: 'integration', timeout: 300)

vlan_filter = shared_module('vlan_filter', 'vlan_filter.c', dependencies: dep_dpdk)
foreach family : ['ipv4', 'ipv6']
	foreach kind : [['plain'], ['plain', 'vlan'], ['active-backup'], ['lacp'],
		family == 'ipv4' ? ['lacp', 'vlan'] : ['active-backup', 'vlan']]
		test('integration/port/configuration/' + '-'.join([family] + kind), find_program('configurations.py'),
			args: [meson.project_build_root() / 'app', vlan_filter, family, kind],
			depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
	endforeach
endforeach

test('integration/port/kernel_queues', find_program('kernel_queues.py'), args: meson.project_build_root() / 'app',
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)

foreach scenario : ['mtu_shrinks', 'mtu_low_at_start', 'mtu_too_low', 'flapping']
	test('integration/port/bad_switch/' + scenario, find_program('bad_switch.py'),
		args: [meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
endforeach

foreach scenario, tier : {'lossy': [], 'durable': [], 'dead': ['long'], 'low_mtu': ['long'], 'bond': ['long']}
	test('integration/port/two_switches/' + scenario, find_program('two_switches.py'),
		args: [meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl], suite: ['integration'] + tier, timeout: 600)
endforeach
test('integration/port/two_switches/durable-60', find_program('two_switches.py'),
	args: [meson.project_build_root() / 'app', 'durable', '60'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], priority: 1, timeout: 3600)
foreach kind : ['vhost', 'tap']
	test('integration/idle/' + kind, find_program('idle.py'), args: [meson.project_build_root() / 'app', kind],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
endforeach
foreach scenario : ['no_route', 'many_hosts', 'many_hosts6', 'absent_hosts', 'stalled_shard', 'duplicate_address', 'address_taken']
	test('integration/lan/' + scenario, find_program('lan.py'), args: [meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
endforeach
