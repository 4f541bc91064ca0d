# SPDX-License-Identifier: Apache-2.0
test('integration/queue_transfer', find_program('queue_transfer.py'),
	args: [meson.project_build_root() / 'app', 'vhost'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
test('integration/consumer_disconnect', find_program('consumer_disconnect.py'),
	args: [meson.project_build_root() / 'app', 'none'],
	depends: [ringpostd, ringpostctl], suite: 'integration', is_parallel: false, timeout: 240)
foreach scenario : ['vanished', 'settings', 'invalid_settings', 'drain', 'drain_exit', 'stop_status', 'replay', 'txn']
	test('integration/consumers/' + scenario, find_program('consumers.py'),
		args: [meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
endforeach
test('integration/queue_policies', find_program('queue_policies.py'),
	args: [meson.project_build_root() / 'app', 'none'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'core'], timeout: 240)
# Debian's own interpreter has python3-etcd3.
foreach scenario : ['delivery', 'fairness', 'capacity', 'million']
	test('integration/queue_behaviour/' + scenario, find_program('/usr/bin/python3', 'python3'),
		args: [files('queue_behaviour.py'), meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl], suite: ['integration', scenario == 'million' ? 'long' : 'core'], timeout: 300)
endforeach
test('integration/queue_dispatch', find_program('/usr/bin/python3', 'python3'),
	args: [files('queue_dispatch.py'), meson.project_build_root() / 'app'], depends: [ringpostd, ringpostctl],
	suite: 'integration', timeout: 300)
foreach name, args : {'graceful': ['graceful', '1'], 'faults': ['faults', '3'], 'graceful_long': ['graceful', '10'],
	'faults_long': ['faults', '10'], 'drains_long': ['drains', '15']}
	test('integration/queue_history/' + name, find_program('/usr/bin/python3', 'python3'),
		args: [files('queue_history.py'), meson.project_build_root() / 'app', args], depends: [ringpostd, ringpostctl],
		suite: name.endswith('long') ? ['integration', 'long'] : 'integration', timeout: name.endswith('long') ? 3600 : 400)
endforeach
# This test waits out the real 30 s delay. unit/queue/pin tests the same rule on a virtual clock.
test('integration/pin', find_program('pin.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], timeout: 240)
