# SPDX-License-Identifier: Apache-2.0
test_programs += shared_module('volatile_cache', 'volatile_cache.c')
test_programs += shared_module('failing_sync', 'failing_sync.c')
