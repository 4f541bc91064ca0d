// SPDX-License-Identifier: Apache-2.0

package main

import "testing"

// fill takes single bytes until the account refuses, and returns their number.
func fill(m *memory, owner string) (bytes int64) {
	for m.take(owner, 1) {
		bytes++
	}
	return bytes
}

func TestEachKeyLeavesMemoryForTheNext(t *testing.T) {
	m := newMemory(64, 8, true)
	expectEqual(t, "the cost of a request", m.requestCost, int64(8))
	expectEqual(t, "the shares", []int64{fill(m, "a"), fill(m, "b"), fill(m, "c"), fill(m, "a")}, []int64{32, 16, 8, 0})
	m.give("a", 32)
	m.give("b", 16)
	m.give("c", 8)
	expectEqual(t, "the account", m, newMemory(64, 8, true))
}

func TestWithoutKeysAllMemoryIsUsed(t *testing.T) {
	m := newMemory(64, 8, false)
	expectEqual(t, "more than all", m.take("", 65), false)
	expectEqual(t, "the share", fill(m, ""), int64(64))
}
