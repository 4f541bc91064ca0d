# SPDX-License-Identifier: Apache-2.0
foreach name, suite : {'messages': ['core'], 'crashes': ['core'], 'refusals': ['core'], 'permissions': ['core'], 'tls': [], 'https': [], 'expiry': [], 'ack_wait': [], 'groups': [], 'limits': [],
	'consumers': [], 'headers': [], 'ids': [], 'cluster': [], 'handshake': [], 'raft': [], 'tap': [], 'timeouts': ['long']}
	test('integration/nats/' + name, find_program('listener.py'), args: [meson.project_build_root() / 'app', name],
		env: shm_test_env, depends: [ringpostd, ringpostctl, shm_test_library], suite: ['integration'] + suite, timeout: 300)
endforeach
foreach name : ['requests', 'disconnects', 'sessions', 'subscriptions', 'limits', 'stream', 'etcd', 'stop', 'permissions']
	test('integration/nats/jobs/' + name, find_program('jobs.py'), args: [meson.project_build_root() / 'app', name],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
endforeach
foreach name : ['push', 'flow', 'inactive', 'messages', 'as_workqueue', 'permissions'] + (dep_libraft.found() ? ['restart'] : [])
	test('integration/nats/consumers/' + name, find_program('consumers.py'), args: [meson.project_build_root() / 'app', name],
		depends: [ringpostd, ringpostctl], suite: name == 'inactive' ? ['integration', 'long'] : 'integration', timeout: 300)
endforeach
foreach name : ['standalone', 'acks', 'sequence'] + (dep_libraft.found() ? ['replicas'] : [])
	test('integration/nats/clients/' + name, find_program('clients.py'), args: [meson.project_build_root() / 'app', name],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
endforeach
test('integration/nats/default_address', find_program('default_address.py'), args: meson.project_build_root() / 'app',
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
foreach name, suite : {'shards': ['core'], 'crowds': [], 'nodes': [], 'permissions': [], 'churn': [], 'moved_requester': []}
	test('integration/nats/core_' + name, find_program('core.py'), args: [meson.project_build_root() / 'app', name],
		depends: [ringpostd, ringpostctl], suite: ['integration'] + suite, timeout: 300)
endforeach
if dep_libraft.found()
	test('integration/nats/core_no_quorum', find_program('core.py'), args: [meson.project_build_root() / 'app', 'no_quorum'],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
	test('integration/nats/late_retry', find_program('late_retry.py'), args: meson.project_build_root() / 'app',
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
	test('integration/nats/sequences', find_program('sequences.py'), args: meson.project_build_root() / 'app',
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
endif
