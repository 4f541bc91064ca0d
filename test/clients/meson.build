# SPDX-License-Identifier: Apache-2.0
# Tests of real client libraries against ringpostd and a real etcd. Clients that need no build are also in the suite
# `integration`. The others download the packages of their lock files, and run with `tools/check --full`.
clients_page = meson.project_source_root() / 'docs/reference/etcd-compatibility.md'
clients_args = [meson.project_build_root() / 'app', '--work', meson.current_build_dir() / 'work',
	'--page', clients_page]
# `ninja -C build clients-page` rewrites the page's tables, which have one column for each client.
run_target('clients-page', command: [find_program('run.py'), clients_args, '--write'], depends: ringpostd)
foreach c : ['etcdctl', 'python-etcd3', 'python-etcd3gw']
	test('integration/clients/' + c, find_program('run.py'), args: clients_args + ['--client', c],
		depends: ringpostd, suite: ['integration', 'clients'], timeout: 300)
endforeach
# These tests run one at a time, because they share a cache and a build uses all CPUs.
foreach c : ['go-3.5', 'go-3.6', 'rust', 'node']
	test('clients/' + c, find_program('run.py'), args: clients_args + ['--client', c],
		depends: ringpostd, is_parallel: false, suite: 'clients', timeout: 1800)
endforeach
# The programs of docs/examples, through a drain and a restart of every node.
test('clients/examples', find_program('examples.py'),
	args: [meson.project_build_root() / 'app', '--work', meson.current_build_dir() / 'work'],
	depends: [ringpostd, ringpostctl], is_parallel: false, suite: 'clients', timeout: 1800)
# The inference example with the stock openai client. Only the long tier downloads and runs a real model.
foreach name, model : {'inference': [], 'inference/model': ['distilbert/distilgpt2']}
	test('clients/' + name, find_program('inference/main.py'),
		args: [meson.project_build_root() / 'app', meson.current_build_dir() / 'work', model],
		depends: [ringpostd, ringpostctl], is_parallel: false, suite: model == [] ? 'clients' : 'long', timeout: 1800)
endforeach
# A cluster node written in Python. The test uses Debian's interpreter, which has gRPC.
test('integration/clients/peer', find_program('peer/run.py'),
	args: [meson.project_build_root() / 'app', meson.project_source_root()],
	depends: [ringpostd, ringpostctl], suite: ['integration', 'clients'], timeout: 240)
test('unit/clients/judge', find_program('judge_test.py'), suite: 'unit')
# Jobs through etcd keys, in every language. The suite `integration` runs only C and Python.
test('clients/jobs', find_program('jobs.py'),
	args: [meson.project_build_root() / 'app', '--work', meson.current_build_dir() / 'work'],
	depends: ringpostd, is_parallel: false, suite: 'clients', timeout: 1800)
test('integration/clients/jobs', find_program('jobs.py'),
	args: [meson.project_build_root() / 'app', '--work', meson.current_build_dir() / 'work-jobs', '--across', '--only', 'c', 'python'],
	depends: ringpostd, suite: ['integration', 'clients'], timeout: 300)
# JetStream's client libraries and the `nats` CLI against the NATS listener, and a comparison with nats-server.
# async-nats takes a minute to compile.
jetstream_args = [meson.project_build_root() / 'app', meson.current_build_dir() / 'work']
foreach c : ['go', 'python', 'python-core', 'node', 'rust', 'cli', 'cluster']
	test('clients/jetstream/' + c, find_program('jetstream.py'), args: jetstream_args + c,
		depends: [ringpostd, ringpostctl], is_parallel: false, suite: c in ['rust', 'cluster'] ? 'long' : 'clients', timeout: 1800)
endforeach
# The test packages of nats.go take minutes.
if dep_libraft.found()
	test('clients/nats/go-suite', find_program('nats_go_suite.py'), args: jetstream_args,
		depends: ringpostd, is_parallel: false, suite: 'long', timeout: 3600)
endif
test('clients/jetstream/differential', find_program('jetstream_differential.py'), args: jetstream_args,
	depends: [ringpostd, ringpostctl], is_parallel: false, suite: 'clients', timeout: 1800)
# Tools and frameworks that use core NATS or JetStream, on one node and across two. The frameworks take long to install.
foreach c : ['cli', 'go', 'node', 'faststream', 'taskiq', 'dynamo', 'watermill', 'bench']
	test('clients/nats/' + c, find_program('nats_applications.py'), args: jetstream_args + c,
		depends: [ringpostd, ringpostctl], is_parallel: false, suite: c in ['cli', 'go', 'node'] ? 'clients' : 'long',
		timeout: 1800)
endforeach
test('clients/nats/differential', find_program('nats_differential.py'), args: jetstream_args,
	depends: [ringpostd, ringpostctl], is_parallel: false, suite: 'clients', timeout: 1800)
# Mixed sizes and slow readers, through every protocol.
foreach layout : ['node', 'links', 'fallback']
	test('clients/load/' + layout, find_program('load.py'), args: jetstream_args + layout, env: shm_test_env,
		depends: [ringpostd, ringpostctl, shm_test_library], is_parallel: false, suite: 'clients', timeout: 1800)
endforeach
# The SDKs and libringpost. The Python SDK is installed with pip, and the other drivers are compiled.
sdk_c_driver = executable('sdk_driver', 'sdk/driver.c', dependencies: [ringpost_dep, dependency('zlib')])
test('clients/sdk/conformance', find_program('sdk/conformance.py'), args: jetstream_args,
	env: {'RP_C_DRIVER': sdk_c_driver.full_path()}, depends: [ringpostd, ringpostctl, sdk_c_driver],
	is_parallel: false, suite: 'clients', timeout: 1800)
test('clients/sdk/python', find_program('sdk/python.py'), args: jetstream_args,
	depends: [ringpostd, ringpostctl], is_parallel: false, suite: 'clients', timeout: 1800)
# What is particular to the Go SDK. The race detector needs a second build of Go's standard library.
foreach name, flags : {'go': [], 'go/race': ['--race']}
	test('clients/sdk/' + name, find_program('sdk/go.py'), args: jetstream_args + flags, depends: [ringpostd, ringpostctl],
		is_parallel: false, suite: flags == [] ? 'clients' : 'long', timeout: 1800)
endforeach
foreach sdk, usual : {'python': 'drain', 'go': 'sigterm'}
	foreach how : ['drain', 'sigterm', 'kill']
		test('clients/sdk/restart/@0@/@1@'.format(sdk, how), find_program('sdk/restart.py'), args: jetstream_args + [sdk, how],
			depends: [ringpostd, ringpostctl], is_parallel: false, suite: how == usual ? 'clients' : 'long', timeout: 1800)
	endforeach
endforeach
