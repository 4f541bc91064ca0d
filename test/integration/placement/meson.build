# SPDX-License-Identifier: Apache-2.0
test_programs += shared_module('slow_sync', 'slow_sync.c')
