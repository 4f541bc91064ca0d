# SPDX-License-Identifier: Apache-2.0
test('integration/lease_nodes', find_program('lease_nodes.py'),
	args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
# One test for each known fault of etcds. Debian's own interpreter has gRPC.
foreach gap : ['forwarded_ack_on_dispatcher', 'consumer_dead_before_ack', 'registry_of_an_unreachable_node',
	'ack_after_a_move', 'delete_that_looks_like_an_ack', 'forged_x_peer', 'hung_peer_and_a_put',
	'slow_peer_recovers', 'first_node_alone']
	test('integration/etcds_faults/' + gap, find_program('/usr/bin/python3', 'python3'),
		args: [files('etcds_faults.py'), meson.project_build_root() / 'app', gap],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
endforeach
test('integration/announce', find_program('announce.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
foreach name, offset_s : {'ahead': '7200', 'behind': '-7200'}
	test('integration/clock_step/' + name, find_program('clock_step.py'), args: [meson.project_build_root() / 'app', offset_s],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
endforeach
foreach name : ['advertise', 'broadcast']
	test('integration/' + name, find_program(name + '.py'), args: [meson.project_build_root() / 'app'],
		depends: [ringpostd, ringpostctl], suite: ['integration', 'core'], timeout: 240)
endforeach
test('integration/half_open', find_program('half_open.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
foreach scenario, suites : {'write': [], 'sync': ['long'], 'stopped_peer': ['long']}
	test('integration/slow_link/' + scenario, find_program('slow_link.py'),
		args: [meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl], suite: ['integration'] + suites, timeout: 400)
endforeach
test('integration/route_cost', find_program('route_cost.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
test('integration/prefix_policy', find_program('prefix_policy.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
foreach scenario : dep_libraft.found() ? ['members', 'sink'] : []
	test('integration/names/' + scenario, find_program('names.py'), args: [meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
endforeach
