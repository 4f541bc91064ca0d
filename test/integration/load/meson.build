# SPDX-License-Identifier: Apache-2.0
test('integration/rolling', find_program('rolling.py'), args: [meson.project_build_root() / 'app', load_client],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
foreach port : ['none', 'vhost']
	test('integration/rotate/' + port, find_program('rotate.py'), args: [meson.project_build_root() / 'app', load_client, port],
		depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], timeout: 300)
endforeach
foreach port : ['memif', 'vhost']
	args = [meson.project_build_root() / 'app', load_client, port]
	# `tools/check --full` runs the default port, and `--long` runs the other one.
	suites = port == 'vhost' ? ['integration'] : ['integration', 'long']
	test('integration/lossy_network/' + port, find_program('lossy_network.py'), args: args,
		depends: [ringpostd, ringpostctl], suite: suites, timeout: 600)
	# Many large messages at once, which exceed a node's receive buffers and frame queues.
	test('integration/lossy_network/large/' + port, find_program('lossy_network.py'),
		args: args + ['--messages', '300', '--large', '120', '--rate', '0', '--cut', '0',
			'--in-flight', '100', '--fallback', 'off'],
		depends: [ringpostd, ringpostctl], suite: suites, timeout: 600)
	test('integration/peer_loss/' + port, find_program('peer_loss.py'), args: args + ['--times', '1', '--signals', 'KILL'],
		depends: [ringpostd, ringpostctl], suite: suites, timeout: 600)
	# These runs take minutes. They are registered as benchmarks, so that a plain `meson test` skips them.
	benchmark('integration/lossy_network/full/' + port, find_program('lossy_network.py'),
		args: args + ['--messages', '100000', '--large', '50', '--rate', '9000', '--cut', '10',
			'--dead-after', '7500', '--timeout', '900'],
		depends: [ringpostd, ringpostctl], suite: 'long', timeout: 3600)
	benchmark('integration/peer_loss/full/' + port, find_program('peer_loss.py'),
		args: args + ['--times', '5', '--hugepages', 'on'],
		depends: [ringpostd, ringpostctl], suite: 'long', timeout: 3600)
endforeach
