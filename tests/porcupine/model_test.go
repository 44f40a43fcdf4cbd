// Histories that real servers do not give on demand: requests in doubt, evictions, and each kind of wrong reply.

package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"
)

// inTurn parses requests that do not overlap, each as "request -> reply" with a bar for CR LF.
func inTurn(t *testing.T, steps string) map[string][]exchange {
	var transcript strings.Builder
	for index, step := range strings.Split(strings.ReplaceAll(steps, "|", "\r\n"), "; ") {
		sent, got, _ := strings.Cut(step, " -> ")
		fmt.Fprintf(&transcript, "n1\t%d\t%d\t%q\t%q\n", 2*index, 2*index+1, sent, got)
	}

	histories, err := parseTranscript(transcript.String())
	if err != nil {
		t.Fatal(err)
	}
	return histories
}

func TestOnlyWhatMemcachedCanDoPasses(t *testing.T) {
	const first = "ms k 1 c F7 T0 MS|1 -> HD c5; "
	const add = "add k 0 0 1|2 -> STORED"

	for _, test := range []struct {
		steps      string
		free, full bool
	}{
		{"mg k v c f t -> VA 1 c5 f7 t-1|1", true, true},
		{"mg k v c f t -> VA 1 c5 f7 t-1|2", false, false},
		{"mg k v c f t -> VA 1 c6 f7 t-1|1", false, false},
		{"mg k v c f t -> VA 1 c5 f8 t-1|1", false, false},
		{"mg k v c f t -> VA 1 c5 f7 t90|1", false, false},
		{"ms k 1 c F7 T0 MS|2 -> HD c5", false, false},
		{"cas k 0 0 1 5|2 -> STORED; cas k 0 0 1 5|3 -> EXISTS", true, true},
		{"cas k 0 0 1 5|2 -> STORED; cas k 0 0 1 5|3 -> STORED", false, false},
		{"delete k -> DELETED; delete k -> DELETED", false, false},
		{"delete k -> ERROR", false, false},

		// A write in doubt takes effect never, at once or late, but not twice.
		{"incr k 1 -> SERVER_ERROR; incr k 1 -> 2", true, true},
		{"incr k 1 -> SERVER_ERROR; incr k 1 -> 3", true, true},
		{"incr k 1; incr k 1 -> 2; incr k 1 -> 4", true, true},
		{"incr k 1; incr k 1 -> 4", false, false},
		{"set k 0 0 1|8; incr k 1 -> 9; incr k 1 -> 9", false, false},
		{"delete k; " + add, true, true},
		{"delete k; " + add + "; " + add, false, true},

		// Only a full cache evicts, and an evicted item stays away.
		{"gets k -> END", false, true},
		{"gets k -> END; gets k -> VALUE k 7 1 5|1", false, false},
	} {
		for evictions, passes := range map[bool]bool{false: test.free, true: test.full} {
			code := check(io.Discard, inTurn(t, first+test.steps), memcached(evictions), timeoutPerKey)
			if (code == exitLinearizable) != passes {
				t.Errorf("%s, evictions %v: exit code %d", test.steps, evictions, code)
			}
		}
	}
}

func TestAnUndecidedKeyFails(t *testing.T) {
	endless := memcached(false)
	endless.StepContext = func(ctx context.Context, _, _, _ any) (bool, any) {
		<-ctx.Done()
		return false, nil
	}

	if code := check(io.Discard, inTurn(t, "set k 0 0 1|1 -> STORED"), endless, time.Millisecond); code != exitUndecided {
		t.Errorf("exit code %d", code)
	}
}

func TestATranscriptThatProvesNothingIsRefused(t *testing.T) {
	for _, text := range []string{"", "n1\t0", "n1\t0\t1\t\"delete k\"\t\"\"", "n1\t0\t1\t\"remove k\"\t\"HD\""} {
		if _, err := parseTranscript(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}
