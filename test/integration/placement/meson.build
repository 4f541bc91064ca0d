# SPDX-License-Identifier: Apache-2.0
foreach name, args : {'quorum': ['quorum'], 'copies': ['copies'], 'single_node': ['single_node'], 'rolling': ['rolling', '1'],
		'rolling/full': ['rolling', '20'], 'full_voter': ['full_voter']}
	test('integration/safe_stop/' + name, find_program('safe_stop.py'), args: [meson.project_build_root() / 'app', args],
		depends: [ringpostd, ringpostctl], suite: name in ['rolling/full', 'full_voter'] ? ['integration', 'long'] : 'integration',
		timeout: name == 'rolling/full' ? 1800 : 300)
endforeach
slow_sync = shared_module('slow_sync', 'slow_sync.c')
foreach name : ['rebalance', 'growth', 'racks', 'planned_stop', 'slow_follower', 'slow_dispatcher', 'full_follower', 'full_dispatcher']
	test('integration/placement/' + name, find_program('placement.py'), args: [meson.project_build_root() / 'app', name, slow_sync],
		depends: [ringpostd, ringpostctl], timeout: 600,
		suite: name in ['rebalance', 'slow_follower'] ? 'integration' : ['integration', 'long'])
endforeach
