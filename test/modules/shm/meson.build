# SPDX-License-Identifier: Apache-2.0
foreach name : ['request', 'rights', 'socket']
	test('modules/shm/' + name, executable(name + '_test', name + '_test.c', dependencies: [dep_shm_rig, dep_cmocka]),
		kwargs: unit_test)
endforeach

foreach name : ['producer', 'worker', 'job_requester', 'job_worker']
	test_programs += executable(name, meson.project_source_root() / 'docs/examples/libringpost' / name + '.c',
		dependencies: [ringpost_dep])
endforeach

# Python cannot load a library that has a sanitizer, so the tests of an instrumented node use a plain copy.
if get_option('b_sanitize') != 'none'
	test_programs += shared_library('ringpost-plain', client_sources,
		files('../../../lib/base/util/assert.c', '../../../lib/base/util/hash.c', '../../../lib/base/util/hmap.c',
			'../../../lib/base/util/process_name.c', '../../../lib/model/consumer_settings.c', '../../../lib/model/key.c',
			'../../../lib/model/record.c', '../../../lib/model/uuid.c'),
		include_directories: inc_lib, override_options: ['b_sanitize=none'])
endif
