// SPDX-License-Identifier: Apache-2.0

//go:build clientv3_3.5

package main

// downgrade does nothing, because clientv3 has no Downgrade call before version 3.6.
func downgrade(*run) []string { return nil }
