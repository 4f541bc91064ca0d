// SPDX-License-Identifier: Apache-2.0

package main

import "testing"

// fill takes single bytes until the account refuses, and returns their number.
func fill(m *memory, owner string) (bytes int64) {
	for m.take(owner, 1, shareOfKey) {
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

func TestLargeBodiesGetASmallerShare(t *testing.T) {
	m := newMemory(64, 8, true)
	for m.take("a", 1, shareOfLargeBodies) {
	}
	expectEqual(t, "the share of large bodies", m.used["a"], int64(8))
	expectEqual(t, "the rest of the key's share", fill(m, "a"), int64(24))
}

func TestAKeyHasFewUnreadResponses(t *testing.T) {
	door := &frontDoor{backlogs: newMemory(2*backlogBytes, 1, true)}
	// stall writes to a client that does not read, and reports whether the write has waited.
	stall := func(name string) (hasWaited bool, end func()) {
		_, s := socketPair(t)
		end = (&exchange{door: door, key: &apiKey{Name: name}}).chargeBacklog(s)
		decide := s.out.mayWait
		s.setMayWait(func() bool {
			hasWaited = decide()
			return false
		})
		if _, err := s.Write(make([]byte, 2*socketBufferExcess)); err == nil {
			t.Fatal("the write has succeeded")
		}
		return hasWaited, end
	}
	first, endFirst := stall("a")
	second, endSecond := stall("a")
	other, endOther := stall("b")
	expectEqual(t, "the writes that wait", []bool{first, second, other}, []bool{true, false, true})
	endFirst()
	endSecond()
	endOther()
	expectEqual(t, "the account", door.backlogs, newMemory(2*backlogBytes, 1, true))
}

func TestWithoutKeysAllMemoryIsUsed(t *testing.T) {
	m := newMemory(64, 8, false)
	expectEqual(t, "more than all", m.take("", 65, shareOfKey), false)
	expectEqual(t, "the share", fill(m, ""), int64(64))
}
