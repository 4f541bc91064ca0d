# SPDX-License-Identifier: Apache-2.0
subdir('port')
subdir('kernel')
subdir('etcd')
subdir('load')
subdir('shm')
subdir('limits')
subdir('nats')
subdir('embed')
subdir('raft')

# These tests run real nodes and drive them with etcdctl.
foreach name, args : {'memif': ['memif'], 'vhost': ['vhost'], 'none': ['none'], 'shards': ['vhost', '4']}
	test('integration/two_nodes/' + name, find_program('two_nodes.py'),
		args: [meson.project_build_root() / 'app'] + args,
		depends: [ringpostd, ringpostctl], suite: ['integration', 'core'], timeout: 240)
endforeach
test('integration/offloads', find_program('offloads.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 400)
test('integration/links/short', find_program('links.py'),
	args: [meson.project_build_root() / 'app', 'vhost', 'short'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 400)
foreach port : ['memif', 'vhost', 'none']
	test('integration/links/' + port, find_program('links.py'),
		args: [meson.project_build_root() / 'app', port],
		depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], timeout: 400)
endforeach
foreach port : ['af_packet', 'none']
	test('integration/links_cut/' + port, find_program('links_cut.py'),
		args: [meson.project_build_root() / 'app', port], depends: [ringpostd, ringpostctl],
		suite: port == 'none' ? ['integration', 'long'] : 'integration', is_parallel: false, timeout: 300)
endforeach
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
foreach scenario : ['windows', 'recalls']
	test('integration/flow_control/' + scenario, find_program('/usr/bin/python3', 'python3'),
		args: [files('flow_control.py'), meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl], suite: ['integration'] + (scenario == 'windows' ? ['core'] : []), timeout: 400)
endforeach
test('integration/queue_dispatch', find_program('/usr/bin/python3', 'python3'),
	args: [files('queue_dispatch.py'), meson.project_build_root() / 'app'], depends: [ringpostd, ringpostctl],
	suite: 'integration', timeout: 300)
test('integration/queue_abuse', find_program('/usr/bin/python3', 'python3'),
	args: [files('queue_abuse.py'), meson.project_build_root() / 'app'], depends: [ringpostd, ringpostctl],
	suite: 'integration', timeout: 300)
foreach name, args : {'graceful': ['graceful', '1'], 'faults': ['faults', '3'], 'graceful_long': ['graceful', '10'],
	'faults_long': ['faults', '10'], 'drains_long': ['drains', '15']}
	test('integration/queue_history/' + name, find_program('/usr/bin/python3', 'python3'),
		args: [files('queue_history.py'), meson.project_build_root() / 'app', args], depends: [ringpostd, ringpostctl],
		suite: name.endswith('long') ? ['integration', 'long'] : 'integration', timeout: name.endswith('long') ? 3600 : 400)
endforeach
test('integration/job_keys', find_program('job_keys.py'),
	args: [meson.project_build_root() / 'app', 'none'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'core'], timeout: 120)
# This test waits out the real 30 s delay. unit/queue/pin tests the same rule on a virtual clock.
test('integration/pin', find_program('pin.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], timeout: 240)
test('integration/lease_nodes', find_program('lease_nodes.py'),
	args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
test('integration/two_nodes/memif6', find_program('two_nodes.py'), args: [meson.project_build_root() / 'app', 'memif'],
	env: ['RP_FAMILY=6'], depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
foreach name, env : {'memif': [], 'memif6': ['RP_FAMILY=6']}
	test('integration/ctl_show/' + name, find_program('ctl_show.py'),
		args: [meson.project_build_root() / 'app', meson.project_source_root(), 'memif'],
		env: env, depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
endforeach
foreach name, env : {'memif': [], 'memif6': ['RP_FAMILY=6']}
	test('integration/capture/' + name, find_program('capture.py'),
		args: [meson.project_build_root() / 'app', 'memif'],
		env: env, depends: [ringpostd, ringpostctl],
		suite: name == 'memif6' ? ['integration', 'long'] : 'integration', timeout: 300)
endforeach
test('integration/ctl_commands', find_program('ctl_commands.py'),
	args: [meson.project_build_root() / 'app', meson.project_source_root(), ctl_bash],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
foreach name : ['data', 'failures', 'restarts', 'scheduling', 'login']
	test('integration/ctl_jobs/' + name, find_program('ctl_jobs.py'), args: [meson.project_build_root() / 'app', name],
		depends: [ringpostd, ringpostctl], suite: name == 'data' ? ['integration', 'core'] : 'integration', timeout: 240)
endforeach
foreach name : ['operator', 'silent_node', 'commands', 'doctor']
	test('integration/ctl_cluster/' + name, find_program('ctl_cluster.py'),
		args: [meson.project_build_root() / 'app', meson.project_source_root(), name],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 400)
endforeach
foreach name : ['access', 'many_queues', 'browser']
	test('integration/status_page/' + name, find_program('status_page.py'), args: [meson.project_build_root() / 'app', name],
		depends: [ringpostd, ringpostctl], suite: name == 'browser' ? ['integration', 'long'] : 'integration', timeout: 600)
endforeach
foreach name : ['jobs', 'waiting', 'bound', 'browser']
	test('integration/pools/' + name, find_program('pools.py'),
		args: [meson.project_build_root() / 'app', meson.project_source_root(), name],
		depends: [ringpostd, ringpostctl], suite: name == 'browser' ? ['integration', 'long'] : 'integration', timeout: 400)
endforeach
test('integration/ctl_trace', find_program('ctl_trace.py'),
	args: [meson.project_build_root() / 'app', meson.project_source_root()],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
foreach t, args : {'rules': ['rules'], 'recovery': ['recovery'], 'slow': ['slow', '20'], 'slow_long': ['slow', '1024']}
	test('integration/job_cluster/' + t, find_program('/usr/bin/python3', 'python3'),
		args: [files('job_cluster.py'), meson.project_build_root() / 'app', args],
		depends: [ringpostd, ringpostctl], suite: t == 'slow_long' ? ['integration', 'long'] : 'integration',
		timeout: t == 'slow_long' ? 1200 : 300)
endforeach
# Run this benchmark on an idle machine: `meson test -C build --benchmark jobs/beside`.
benchmark('jobs/beside', find_program('/usr/bin/python3', 'python3'),
	args: [files('job_cluster.py'), meson.project_build_root() / 'app', 'beside', '10'],
	depends: [ringpostd, ringpostctl], timeout: 900)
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
foreach scenario : ['no_link', 'cut_off', 'wrong_secret', 'duplicate_id', 'memory_low', 'dispatcher_lost']
	test('integration/health/' + scenario, find_program('health.py'), args: [meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
endforeach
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
test('integration/peer_trust', find_program('peer_trust.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
# Each scenario is a row of docs/reference/threat-model.md. Debian's own interpreter has gRPC.
foreach name : ['required', 'restart_alone', 'cluster_enable', 'mixed_cluster', 'open_streams',
	'long_streams', 'reply_to', 'dead_letters', 'elections', 'spellings', 'consumers', 'admin',
	'peer_options', 'peer_identity', 'peer_names', 'output', 'redaction', 'audit_log',
	'bulk_calls',
	'secret_files', 'empty_passwords', 'login_time', 'earlier_administrators',
	'clickhouse_names']
	test('integration/auth/' + name, find_program('/usr/bin/python3', 'python3'),
		args: [files('auth.py'), meson.project_build_root() / 'app', meson.project_source_root(), name],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
endforeach
foreach name : ['revoked_client', 'revoked_nats', 'common_names', 'revoked_peer']
	test('integration/certificates/' + name, find_program('certificates.py'),
		args: [meson.project_build_root() / 'app', name],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
endforeach
test('integration/prefix_policy', find_program('prefix_policy.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 240)
test('integration/reload', find_program('reload.py'),
	args: [meson.project_build_root() / 'app', meson.project_source_root()],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'core'], timeout: 240)
test('integration/memory_full', find_program('memory_full.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], timeout: 300)

foreach page : ['first-queue', 'cluster', 'etcd-job']
	test('integration/tutorial/' + page, find_program('tutorial.py'),
		args: [meson.project_build_root() / 'app', meson.project_source_root() / 'docs/tutorial' / page + '.md'],
		depends: [ringpostd, ringpostctl], suite: ['integration', 'core'], timeout: 300)
endforeach
test('integration/tutorial/worker-pool', find_program('tutorial.py'),
	args: [meson.project_build_root() / 'app', meson.project_source_root() / 'docs/how-to/worker-pool.md'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
# These pages need the Python SDK, whose dependencies are downloaded.
foreach name, page : {'first-job': 'docs/tutorial/first-job.md', 'readme': 'README.md'}
	test('integration/tutorial/' + name, find_program('tutorial.py'),
		args: [meson.project_build_root() / 'app', meson.project_source_root() / page,
			meson.current_build_dir() / 'work-' + name],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 900)
endforeach
test('integration/quickstart', find_program('quickstart.py'),
	args: [meson.project_source_root(), meson.project_build_root()],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 900)
foreach kind : ['vhost', 'tap']
	test('integration/idle/' + kind, find_program('idle.py'), args: [meson.project_build_root() / 'app', kind],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
endforeach
test('integration/veth', find_program('veth.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
foreach name : ['privileges', 'systemd']
	test('integration/' + name, find_program(name + '.py'), args: [meson.project_build_root() / 'app'],
		depends: [ringpostd, ringpostctl, embed_example], suite: 'integration', timeout: 300)
endforeach
test('integration/exit_codes', find_program('exit_codes.py'), args: [meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'core'], timeout: 300)
# This test measures the start-up time, so it runs alone.
test('integration/no_config', find_program('no_config.py'), args: [meson.project_build_root() / 'app'],
	depends: ringpostd, is_parallel: false, suite: 'integration', timeout: 300)
# Debian's own interpreter has python3-etcd3.
test('integration/bad_input', find_program('/usr/bin/python3', 'python3'),
	args: [files('bad_input.py'), meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'core'], timeout: 300)
foreach name, part : {'check_host': 'CheckHost', 'bind_nic': 'BindNic'}
	test('integration/' + name, find_program('/usr/bin/python3', 'python3'),
		args: [files('host_tools.py'), ringpostd, part], suite: 'integration', timeout: 300)
endforeach
test('integration/port_noise', find_program('/usr/bin/python3', 'python3'),
	args: [files('port_noise.py'), meson.project_build_root() / 'app'],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
foreach scenario : ['no_route', 'many_hosts', 'many_hosts6', 'absent_hosts', 'stalled_shard', 'duplicate_address', 'address_taken']
	test('integration/lan/' + scenario, find_program('lan.py'), args: [meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
endforeach
foreach scenario, suites : {'verdicts': [], 'vhost': [], 'slow_host': ['long'], 'bad_switch': ['long']}
	test('integration/qualify_nic/' + scenario, find_program('qualify_nic.py'),
		args: [meson.project_build_root() / 'app', scenario],
		depends: [ringpostd, ringpostctl, ringperf], suite: ['integration'] + suites, timeout: 900)
endforeach
# The sink tests start their own database servers. Debian's own interpreter has gRPC.
sink_load = executable('sink_load', 'sink_load.c', dependencies: [dep_grpc, dep_proto])
foreach sink : ['clickhouse', 'postgres']
	test('integration/sink/' + sink, find_program('/usr/bin/python3', 'python3'),
		args: [files('sink_' + sink + '.py'), meson.project_build_root() / 'app', sink_load],
		depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)
	test('integration/sink/' + sink + '_minute', find_program('/usr/bin/python3', 'python3'),
		args: [files('sink_' + sink + '.py'), meson.project_build_root() / 'app', sink_load, 'long'],
		depends: [ringpostd, ringpostctl], suite: ['integration', 'long'], is_parallel: false, timeout: 1200)
endforeach
test('integration/rmb', find_program('/usr/bin/python3', 'python3'),
	args: [files('rmb.py'), meson.project_build_root() / 'app', meson.project_source_root()],
	depends: [ringpostd, ringpostctl], suite: 'integration', timeout: 300)

foreach f : ['conf', 'perf', 'ringperf', 'build', 'package']
	subdir(f)
endforeach
