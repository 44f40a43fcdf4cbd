// One key of one memcached, as its doc/protocol.txt describes it. No item expires during a run.

package main

import (
	"fmt"
	"hash/maphash"
	"strconv"
	"strings"

	"github.com/anishathalye/porcupine"
)

// item is the state of a key. The zero value is an absent item.
type item struct {
	exists  bool
	value   string
	flags   string
	expires bool
	// The server chooses the cas token, so it is empty until a reply shows it.
	token string
}

// endOfHistory is an operation after the last reply, and the state from then on.
type endOfHistory struct{}

func memcached(evictions bool) porcupine.Model {
	seed := maphash.MakeSeed()

	model := porcupine.NondeterministicModel{
		Init: func() []any { return []any{item{}} },
		Hash: func(state any) uint64 { return maphash.Comparable(seed, state) },
		Step: func(state, input, output any) []any {
			if state == (endOfHistory{}) || input == (endOfHistory{}) {
				return []any{endOfHistory{}}
			}

			before, sent, got := state.(item), input.(request), output.(reply)
			next := step(before, sent, got)

			isSameItem := got.token != "" && got.token == before.token
			if evictions && !isSameItem {
				next = append(next, step(item{}, sent, got)...)
			}
			return next
		},
	}
	return model.ToModel()
}

// step returns the states that can follow, or none if memcached cannot give this reply.
func step(before item, sent request, got reply) []any {
	expected, results := execute(before, sent)

	var next []any
	for _, after := range results {
		switch {
		// A request in doubt that has no effect comes after the end, so that the search tries no other place for it.
		case got.status == inDoubt && after != before:
			next = append(next, after)
		case got.status == expected && expected != success:
			next = append(next, after)
		case got.status == expected && describes(got, sent, before, after):
			if got.token != "" {
				after.token = got.token
			}
			next = append(next, after)
		}
	}
	return next
}

// execute returns memcached's answer, and the items that it may hold afterwards.
func execute(old item, sent request) (status, []item) {
	stored := item{exists: true, value: sent.value, flags: sent.flags, expires: sent.expires}

	if !old.exists {
		switch sent.command {
		case "set", "add":
			return success, []item{stored}
		case "replace", "append", "prepend":
			return notStored, []item{old}
		default:
			return notFound, []item{old}
		}
	}

	switch sent.command {
	case "get":
		return success, []item{old}
	case "set", "replace":
		return success, []item{stored}
	case "add":
		return notStored, []item{old}
	case "cas":
		// Clients take their tokens from earlier replies, so a token that no reply has shown is another one.
		if sent.token != old.token {
			return exists, []item{old}
		}
		return success, []item{stored}
	case "append":
		return success, []item{old.with(old.value + sent.value)}
	case "prepend":
		return success, []item{old.with(sent.value + old.value)}
	case "incr", "decr":
		return count(old, sent)
	case "touch", "gat":
		old.expires = sent.expires
		return success, []item{old}
	case "delete":
		return success, []item{{}}
	}
	panic("the model lacks the command " + sent.command)
}

func count(old item, sent request) (status, []item) {
	digits, _, _ := strings.Cut(old.value, " ")
	number, err := strconv.ParseUint(digits, 10, 64)
	if err != nil {
		return notNumeric, []item{old}
	}

	if sent.command == "incr" {
		number += sent.delta
	} else {
		number -= min(number, sent.delta)
	}

	// The protocol leaves it open whether a number that gets shorter is padded with spaces.
	padded := fmt.Sprintf("%-*d", len(old.value), number)
	return success, []item{old.with(padded), old.with(strings.TrimRight(padded, " "))}
}

// with returns the item with another value, and so with a new cas token.
func (old item) with(value string) item {
	old.value = value
	old.token = ""
	return old
}

// describes reports whether the details of a successful reply fit the item.
func describes(got reply, sent request, before, after item) bool {
	switch sent.command {
	case "get", "gat":
		// The clients put the flag t before T, so it shows the time to live before the touch.
		fitsExpiry := got.ttl == "" || (got.ttl != "-1") == before.expires
		fitsToken := got.token == "" || after.token == "" || got.token == after.token
		return got.value == after.value && got.flags == after.flags && fitsExpiry && fitsToken
	case "incr", "decr":
		if strings.TrimRight(got.value, " ") != strings.TrimRight(after.value, " ") {
			return false
		}
	}
	return got.token == "" || got.token != before.token
}
