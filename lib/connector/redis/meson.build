# SPDX-License-Identifier: Apache-2.0
lib_redis = static_library('rp_redis',
	'cache.c', 'memory.c', 'message.c', 'redis.c', 'redis_link.c', 'redis_take.c', 'store.c', 'turns.c',
	include_directories: inc_lib,
	dependencies: [dep_util, dep_loop, dep_jansson, dep_mbedtls, dep_hiredis],
)
dep_redis = declare_dependency(
	link_with: lib_redis,
	dependencies: [dep_util, dep_loop, dep_jansson, dep_mbedtls, dep_hiredis],
)
