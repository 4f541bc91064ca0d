# SPDX-License-Identifier: Apache-2.0
shm_examples = []
foreach name : ['producer', 'worker', 'job_requester', 'job_worker']
	shm_examples += executable(name, meson.project_source_root() / 'docs/examples/libringpost' / name + '.c',
		dependencies: [ringpost_dep])
endforeach

# Python cannot load a library that has a sanitizer, so the tests of an instrumented node use a plain copy.
shm_test_library = client_library
if get_option('b_sanitize') != 'none'
	shm_test_library = shared_library('ringpost-plain', client_sources,
		files('../../../lib/base/util/assert.c', '../../../lib/base/util/hash.c', '../../../lib/base/util/hmap.c',
			'../../../lib/model/key.c',
			'../../../lib/model/record.c', '../../../lib/model/uuid.c'),
		include_directories: inc_lib, dependencies: [dep_mbedtls], override_options: ['b_sanitize=none'])
endif
shm_test_env = {'LIBRINGPOST': shm_test_library.full_path()}

# Debian's own interpreter has gRPC.
foreach name : ['messages', 'wakeups', 'protocols', 'nats', 'jobs', 'permissions', 'restart', 'drain', 'killed', 'corrupt',
	'forged_replies', 'headers', 'failing', 'stopping', 'streams', 'shutdown', 'drain_job', 'crowd', 'buffers',
	'versions', 'stalled', 'resources', 'examples']
	test('integration/shm/' + name, find_program('/usr/bin/python3', 'python3'),
		args: [files('shm.py'), meson.project_build_root() / 'app', meson.current_build_dir(), name],
		env: shm_test_env, depends: [ringpostd, ringpostctl, shm_test_library, shm_examples],
		suite: ['integration'] + (name in ['messages', 'protocols', 'permissions'] ? ['core'] : []), timeout: 240)
endforeach

# A sanitizer makes the shard several times slower, and the test limits CPU time.
if get_option('b_sanitize') == 'none' and get_option('optimization') in ['2', '3']
	test('integration/shm/tenants', find_program('/usr/bin/python3', 'python3'),
		args: [files('tenants.py'), meson.project_build_root() / 'app', meson.project_source_root(), 'all'], env: shm_test_env + {'MALLOC_PERTURB_': '0'},
		depends: [ringpostd, ringpostctl, shm_test_library], suite: 'integration', timeout: 600)
endif
