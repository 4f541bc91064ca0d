# SPDX-License-Identifier: Apache-2.0
lib_store_rig = static_library('store_rig', 'rig.c', 'redis_server.c', include_directories: inc_lib,
	dependencies: [dep_redis_testing, dep_cmocka])
dep_store_rig = declare_dependency(link_with: lib_store_rig, include_directories: include_directories('.'),
	dependencies: [dep_redis_testing, dep_cmocka])
test('unit/connector/redis/message',
	executable('store_message_test', 'message_test.c', dependencies: [dep_store_rig]),
	suite: 'unit', protocol: 'exitcode')
# The same suite runs on both drivers. The test starts its own redis-server.
store_test = executable('store_test', 'client_test.c', dependencies: [dep_store_rig])
test('unit/connector/redis/memory', store_test, args: ['memory'], suite: 'unit', protocol: 'exitcode')
test('unit/connector/redis/redis', store_test, args: ['redis'], suite: 'unit', protocol: 'exitcode', timeout: 120)
test('unit/connector/redis/redis_faults',
	executable('store_redis_test', 'faults_test.c', dependencies: [dep_store_rig]),
	suite: 'unit', protocol: 'exitcode', timeout: 120)
store_sim = executable('store_sim_test', 'sim_test.c', dependencies: [dep_store_rig])
test('unit/connector/redis/sim', store_sim, args: ['50'], suite: 'unit', protocol: 'exitcode')
test('unit/connector/redis/sim_1000', store_sim, args: ['1000', '1000'], suite: ['unit', 'long'], protocol: 'exitcode',
	timeout: 600)
# Driven by test/integration/redis_backend.py.
store_bus = executable('store_bus', 'msgbus_main.c', dependencies: [dep_redis_testing])
test('unit/connector/redis/queue_backend',
	executable('queue_backend_test', 'queue_backend_test.c', dependencies: [dep_store_rig]),
	suite: 'unit', protocol: 'exitcode')
