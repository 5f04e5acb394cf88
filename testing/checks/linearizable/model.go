// The sequential model of a store: keys with revisions, and one lock with a lease.

package main

import "math"

const (
	// The revision of a key without a record, and the token of a lock without a holder.
	absent = -1
	// The revision of a write whose client has not learned it, until an answer names it.
	unnamed = -2
	// The key of the lock.
	lock = 0
	// The number of keys in a group.
	keys = 4
	// The time at which a write with an unknown outcome returns.
	never = math.MaxInt64
)

// An operation is one line of a history. KeyCall in testing/histories/src/history/event.rs describes the fields.
type operation struct {
	Op, Kind, Phase, Unmet string
	Process, Group, Key    int
	Called, At, Until      int64
	Value, Revision, Token int64
	Expected, Fence        *int64
}

type entry struct {
	value, revision, token int64
	// An unnamed revision is greater than this one.
	above int64
	// Whether a write with an unknown outcome has made this entry, and no answer has depended on it yet.
	unseen bool
}

var noEntry = entry{revision: absent, token: absent}

type store struct {
	entries [keys]entry
	// The greatest revision so far.
	revision int64
	// The lease does not expire before this time.
	until int64
	// Whether all answered operations are over. The remaining writes have had no effect that anybody saw.
	ended bool
}

func emptyStore() store {
	return store{entries: [keys]entry{noEntry, noEntry, noEntry, noEntry}, revision: absent}
}

// successors returns the states after op: without an expiry before it, and with one.
func successors(before store, op operation) (after []any) {
	if before.ended || op.Kind == "end" {
		return []any{store{ended: true}}
	}
	if s := before; s.apply(op) {
		after = append(after, s)
	}
	if s := before; s.expire(op.At) && s.apply(op) {
		after = append(after, s)
	}
	return after
}

func (s *store) expire(latest int64) bool {
	held := s.entries[lock]
	isDue := held.revision != absent && !held.unseen && s.until <= latest
	s.entries[lock], s.until = noEntry, 0
	return isDue
}

// apply returns whether op can have its outcome in this state.
func (s *store) apply(op operation) bool {
	switch {
	case op.Kind == "get":
		e := &s.entries[op.Key]
		return s.hasRevision(op.Key, op.Revision) && e.value == op.Value && e.token == op.Token
	case op.Unmet == "Fence":
		return op.Fence != nil && *op.Fence != op.Revision && s.hasToken(op.Revision)
	case op.Fence != nil && !s.hasToken(*op.Fence):
		return false
	case op.Unmet != "" && op.Revision == unnamed:
		// The client has only learned that the lock is held.
		return op.Kind == "acquire" && !s.hasRevision(lock, absent)
	case op.Unmet != "":
		return op.Expected != nil && *op.Expected != op.Revision && s.hasRevision(op.Key, op.Revision)
	default:
		return (op.Expected == nil || s.hasRevision(op.Key, *op.Expected)) && s.write(op)
	}
}

func (s *store) hasRevision(key int, revision int64) bool {
	e := &s.entries[key]
	if e.revision == unnamed && revision > e.above {
		e.revision, e.above, s.revision = revision, 0, max(s.revision, revision)
		if e.token == unnamed {
			e.token = revision
		}
	}
	e.unseen = false
	return e.revision == revision
}

func (s *store) hasToken(token int64) bool {
	if own := s.entries[lock].token; own >= 0 {
		return own == token
	}
	return s.hasRevision(lock, token)
}

func (s *store) write(op operation) bool {
	e := entry{value: op.Value, revision: op.Revision, token: absent, unseen: op.Phase == "info"}
	if e.revision == unnamed {
		e.above = s.revision
	} else if e.revision <= s.revision {
		return false
	}
	s.revision = max(s.revision, e.revision)
	switch op.Kind {
	case "delete", "release":
		e.value, e.revision, e.above = 0, absent, 0
	case "acquire":
		e.token, s.until = e.revision, op.Until
	case "renew":
		e.token, s.until = s.entries[lock].token, max(s.until, op.Until)
	}
	// An unknown write that is overwritten unseen, or deletes nothing, can as well come after the end. Without this
	// rule the search would try each subset of such writes.
	old := s.entries[op.Key]
	s.entries[op.Key] = e
	return !old.unseen && !(e.unseen && e.revision == absent && old.revision == absent)
}
